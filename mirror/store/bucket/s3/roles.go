package s3

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/store/bucket/rest"
)

// This file gets keys from the IAM role of a container or an EC2 instance. minio-go's provider is
// not used, because it reads the process environment directly and ignores
// AWS_EC2_METADATA_DISABLED.

// The addresses of the AWS metadata services that provide role credentials.
const (
	instanceHost = "169.254.169.254"
	ecsHost      = "169.254.170.2"
)

var containerHosts = []string{ecsHost, "169.254.170.23", "fd00:ec2::23"}

// containerRole returns a source that gets keys from the ECS or EKS Pod Identity agent.
func (c *Config) containerRole(address string) (keySource, error) {
	u, err := url.Parse(address)
	if err != nil {
		return keySource{}, errors.New("the address of the container's credentials is not a URL")
	}
	isAgent := c.CloudMetadata && slices.Contains(containerHosts, u.Hostname())
	if !rest.IsTLSOrLoopback(u) && !isAgent {
		return keySource{}, errors.New("AWS_CONTAINER_CREDENTIALS_FULL_URI must use https, " +
			"a loopback address, or the agent of ECS or EKS")
	}

	staticToken, file := c.Env["AWS_CONTAINER_AUTHORIZATION_TOKEN"], c.Env["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]
	return keySource{name: "the container's role at " + u.Host, fetch: func(ctx context.Context) (_ keys, err error) {
		token := staticToken
		if file != "" {
			if token, err = rest.ReadSecret(file); err != nil {
				return keys{}, err
			}
		}
		return fetchRoleKeys(ctx, address, "Authorization", token)
	}}, nil
}

// instanceRole returns a source that gets keys from the EC2 metadata service, using IMDSv2.
func instanceRole(base string) keySource {
	const roles = "/latest/meta-data/iam/security-credentials/"
	const header = "X-Aws-Ec2-Metadata-Token"
	return keySource{name: "the instance role at " + base, fetch: func(ctx context.Context) (keys, error) {
		token, err := askAgent(ctx, http.MethodPut, base+"/latest/api/token", header+"-Ttl-Seconds", "60")
		if err != nil {
			return keys{}, fmt.Errorf("%v; a container on EC2 needs a hop limit of 2; elsewhere, %s", err, credentialsAdvice)
		}

		role, err := askAgent(ctx, http.MethodGet, base+roles, header, token)
		if err != nil {
			return keys{}, fmt.Errorf("%v; attach a role to the instance", err)
		}

		return fetchRoleKeys(ctx, base+roles+url.PathEscape(role), header, token)
	}}
}

// agentClient bypasses any HTTP proxy. A proxy would see the keys, or return the keys of the
// machine on which it runs.
var agentClient = &http.Client{
	Transport:     egress.NewTransport(egress.Options{Direct: true, IdleConns: -1}),
	Timeout:       5 * time.Second,
	CheckRedirect: rest.NoRedirect,
}

// askAgent sends a request to a credential service, and returns the response body. Errors include
// neither the body nor the URL, whose path can be secret.
func askAgent(ctx context.Context, method, address, header, value string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return "", rest.WithoutURL(err)
	}
	if value != "" {
		req.Header.Set(header, value)
	}

	resp, err := agentClient.Do(req)
	if err != nil {
		return "", rest.WithoutURL(err)
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the response is %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return strings.TrimSpace(string(body)), err
}

// fetchRoleKeys downloads a role's keys from address, sending token in the given header.
func fetchRoleKeys(ctx context.Context, address, header, token string) (keys, error) {
	body, err := askAgent(ctx, http.MethodGet, address, header, token)
	if err != nil {
		return keys{}, err
	}

	var v struct {
		AccessKeyID, SecretAccessKey, Token string
		Expiration                          time.Time
	}
	if json.Unmarshal([]byte(body), &v) != nil {
		return keys{}, errors.New("the response is not the JSON of a role's keys")
	}
	return keys{
		AccessKeyID:     v.AccessKeyID,
		SecretAccessKey: v.SecretAccessKey,
		SessionToken:    v.Token,
		Expiration:      v.Expiration,
	}, nil
}
