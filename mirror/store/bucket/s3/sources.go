package s3

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"modmirror/mirror/base/textfile"
)

// A source supplies access keys. Instance and container roles are implemented here because
// minio-go's provider reads the process environment directly and ignores AWS_EC2_METADATA_DISABLED.
type source struct {
	name  string // describes the source in messages, without a secret
	fetch func(context.Context) (keys, error)
	cheap bool // if true, the keys are fetched again before every request
}

// The addresses of the AWS metadata services that provide role credentials.
const (
	instanceHost = "169.254.169.254"
	ecsHost      = "169.254.170.2"
)

var containerHosts = []string{ecsHost, "169.254.170.23", "fd00:ec2::23"}

// source returns the first configured credential source, in the same order as the AWS tools. If
// that source fails later, there is no fallback to the next, which would be a different identity.
func (c *Config) source(p profile, region string, client *http.Client) (source, error) {
	env := c.Env
	switch {
	case (c.AccessKeyFile == "") != (c.SecretKeyFile == ""):
		return source{}, errors.New("the files of the access key and of the secret key must be set together")
	case c.AccessKeyFile != "":
		s := keyFiles(c.AccessKeyFile, c.SecretKeyFile)
		_, err := s.fetch(context.Background())
		return s, err

	case (env["AWS_ACCESS_KEY_ID"] == "") != (env["AWS_SECRET_ACCESS_KEY"] == ""):
		return source{}, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together")
	case env["AWS_ACCESS_KEY_ID"] != "":
		k := keys{AccessKeyID: env["AWS_ACCESS_KEY_ID"], SecretAccessKey: env["AWS_SECRET_ACCESS_KEY"],
			SessionToken: env["AWS_SESSION_TOKEN"]}
		return source{name: "AWS_ACCESS_KEY_ID", fetch: func(context.Context) (keys, error) { return k, nil }}, nil

	case env["AWS_WEB_IDENTITY_TOKEN_FILE"] != "":
		return c.webIdentity(client, region, env["AWS_WEB_IDENTITY_TOKEN_FILE"], env["AWS_ROLE_ARN"])
	case p.settings["web_identity_token_file"] != "":
		return c.webIdentity(client, region, p.settings["web_identity_token_file"], p.settings["role_arn"])

	case p.settings["role_arn"] != "":
		return source{}, fmt.Errorf("the profile %s assumes a role, which needs another program: use a profile with "+
			"credential_process = aws configure export-credentials --profile %[1]s", p.name)
	case p.keysIn != "":
		return c.profileSource(p, client), nil

	case env["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"] != "" && c.CloudMetadata:
		return c.containerRole("http://" + ecsHost + env["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"])
	case env["AWS_CONTAINER_CREDENTIALS_FULL_URI"] != "":
		return c.containerRole(env["AWS_CONTAINER_CREDENTIALS_FULL_URI"])

	case strings.EqualFold(env["AWS_EC2_METADATA_DISABLED"], "true"):
	case env["AWS_EC2_METADATA_SERVICE_ENDPOINT"] != "":
		return instanceRole(strings.TrimSuffix(env["AWS_EC2_METADATA_SERVICE_ENDPOINT"], "/")), nil
	case c.CloudMetadata:
		return instanceRole("http://" + instanceHost), nil
	}

	return source{}, errors.New("no credentials: " + credentialsAdvice)
}

const credentialsAdvice = "set --bucket-access-key-file and --bucket-secret-key-file, " +
	"or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the node a role"

// readSecret reads a file that must contain a single line. Errors never include its contents.
func readSecret(file string) (string, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}

	text, err := textfile.Decode(data)
	text = strings.TrimSpace(text)
	if err != nil || text == "" || strings.Contains(text, "\n") {
		return "", fmt.Errorf("%s must have one line, with the key or token only", file)
	}
	return text, nil
}

func keyFiles(access, secret string) source {
	return source{name: "the file " + access, cheap: true, fetch: func(context.Context) (k keys, err error) {
		k.AccessKeyID, err = readSecret(access)
		if err == nil {
			k.SecretAccessKey, err = readSecret(secret)
		}
		return k, err
	}}
}

// webIdentity exchanges a token, such as that of a Kubernetes service account, for the keys of a
// role.
func (c *Config) webIdentity(client *http.Client, region, file, role string) (source, error) {
	named := c.Env["AWS_ENDPOINT_URL_STS"]
	sts := cmp.Or(named, c.Env["AWS_ENDPOINT_URL"], amazonURL("sts", region))
	if u, err := url.Parse(sts); named == "" && (err != nil || !isProtected(u)) {
		return source{}, errors.New("the token of the web identity would go to AWS_ENDPOINT_URL without https: " +
			"use https, or name the token service in AWS_ENDPOINT_URL_STS")
	}

	name := strings.TrimSuffix("the web identity in "+file+" as "+role, " as ")
	return source{name: name, fetch: func(ctx context.Context) (keys, error) {
		token, err := readSecret(file)
		if err != nil {
			return keys{}, err
		}

		exchange := credentials.STSWebIdentity{
			Client:      client,
			STSEndpoint: sts,
			RoleARN:     role,
			GetWebIDTokenExpiry: func() (*credentials.WebIdentityToken, error) {
				return &credentials.WebIdentityToken{Token: token}, nil
			},
		}
		k, err := exchange.RetrieveWithCredContext(&credentials.CredContext{Context: ctx})
		if err != nil {
			return keys{}, errors.New(redact(err.Error(), token))
		}
		return k, nil
	}}, nil
}

// isProtected reports whether a request to u is encrypted, or stays on this machine.
func isProtected(u *url.URL) bool {
	ip, _ := netip.ParseAddr(u.Hostname())
	return u.Scheme == "https" || ip.IsLoopback() || u.Hostname() == "localhost"
}

// containerRole returns a source that gets keys from the ECS or EKS Pod Identity agent.
func (c *Config) containerRole(address string) (source, error) {
	u, err := url.Parse(address)
	if err != nil {
		return source{}, errors.New("the address of the container's credentials is not a URL")
	}
	isAgent := c.CloudMetadata && slices.Contains(containerHosts, u.Hostname())
	if !isProtected(u) && !isAgent {
		return source{}, errors.New("AWS_CONTAINER_CREDENTIALS_FULL_URI must use https, " +
			"a loopback address, or the agent of ECS or EKS")
	}

	fixed, file := c.Env["AWS_CONTAINER_AUTHORIZATION_TOKEN"], c.Env["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]
	return source{name: "the container's role at " + u.Host, fetch: func(ctx context.Context) (_ keys, err error) {
		token := fixed
		if file != "" {
			if token, err = readSecret(file); err != nil {
				return keys{}, err
			}
		}
		return parseRoleKeys(askAgent(ctx, http.MethodGet, address, "Authorization", token))
	}}, nil
}

// instanceRole returns a source that gets keys from the EC2 metadata service, using IMDSv2.
func instanceRole(base string) source {
	const roles, header = "/latest/meta-data/iam/security-credentials/", "X-Aws-Ec2-Metadata-Token"
	return source{name: "the instance role at " + base, fetch: func(ctx context.Context) (keys, error) {
		token, err := askAgent(ctx, http.MethodPut, base+"/latest/api/token", header+"-Ttl-Seconds", "60")
		if err != nil {
			return keys{}, fmt.Errorf("%v; a container on EC2 needs a hop limit of 2; elsewhere, %s", err, credentialsAdvice)
		}

		role, err := askAgent(ctx, http.MethodGet, base+roles, header, token)
		if err != nil {
			return keys{}, fmt.Errorf("%v; attach a role to the instance", err)
		}

		return parseRoleKeys(askAgent(ctx, http.MethodGet, base+roles+url.PathEscape(role), header, token))
	}}
}

// agentClient bypasses any HTTP proxy. A proxy would see the keys, or return the keys of the
// machine on which it runs.
var agentClient = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true},
	Timeout:       5 * time.Second,
	CheckRedirect: noRedirect,
}

func noRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// askAgent sends a request to a credential service, and returns the response body. Errors include
// neither the body nor the URL, whose path can be secret.
func askAgent(ctx context.Context, method, address, header, value string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return "", withoutURL(err)
	}
	if value != "" {
		req.Header.Set(header, value)
	}

	resp, err := agentClient.Do(req)
	if err != nil {
		return "", withoutURL(err)
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the answer is %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return strings.TrimSpace(string(body)), err
}

func parseRoleKeys(body string, err error) (keys, error) {
	if err != nil {
		return keys{}, err
	}

	var v struct {
		AccessKeyID, SecretAccessKey, Token string
		Expiration                          time.Time
	}
	if json.Unmarshal([]byte(body), &v) != nil {
		return keys{}, errors.New("the answer is not the JSON of a role's keys")
	}
	return keys{AccessKeyID: v.AccessKeyID, SecretAccessKey: v.SecretAccessKey,
		SessionToken: v.Token, Expiration: v.Expiration}, nil
}
