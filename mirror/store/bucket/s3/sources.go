package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"modmirror/mirror/store/bucket/rest"
)

// chooseKeySource returns the first configured credential source, in the same order as the AWS
// tools. If that source fails later, there is no fallback to the next, which would be a different
// identity.
func (c *Config) chooseKeySource(p profile, region string, client *http.Client) (keySource, error) {
	env := c.Env
	switch {
	case (c.AccessKeyFile == "") != (c.SecretKeyFile == ""):
		return keySource{}, errors.New("the files of the access key and of the secret key must be set together")
	case c.AccessKeyFile != "":
		s := keyFiles(c.AccessKeyFile, c.SecretKeyFile)
		_, err := s.fetch(context.Background())
		return s, err

	case (env["AWS_ACCESS_KEY_ID"] == "") != (env["AWS_SECRET_ACCESS_KEY"] == ""):
		return keySource{}, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together")
	case env["AWS_ACCESS_KEY_ID"] != "":
		k := keys{
			AccessKeyID:     env["AWS_ACCESS_KEY_ID"],
			SecretAccessKey: env["AWS_SECRET_ACCESS_KEY"],
			SessionToken:    env["AWS_SESSION_TOKEN"],
		}
		return keySource{name: "AWS_ACCESS_KEY_ID", fetch: func(context.Context) (keys, error) { return k, nil }}, nil

	case env["AWS_WEB_IDENTITY_TOKEN_FILE"] != "":
		return c.webIdentity(client, region, env["AWS_WEB_IDENTITY_TOKEN_FILE"], env["AWS_ROLE_ARN"])
	case p.settings["web_identity_token_file"] != "":
		return c.webIdentity(client, region, p.settings["web_identity_token_file"], p.settings["role_arn"])

	case p.settings["role_arn"] != "":
		return keySource{}, fmt.Errorf("the profile %s assumes a role, which needs another program: use a profile with "+
			"credential_process = aws configure export-credentials --profile %[1]s", p.name)
	case p.keysFile != "":
		return c.profileSource(p, client), nil

	case env["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"] != "" && c.CloudMetadata:
		return c.containerRole("http://" + ecsHost + env["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"])
	case env["AWS_CONTAINER_CREDENTIALS_FULL_URI"] != "":
		return c.containerRole(env["AWS_CONTAINER_CREDENTIALS_FULL_URI"])

	case strings.EqualFold(env["AWS_EC2_METADATA_DISABLED"], "true"):
		// The instance role is disabled, so no source is left.
	case env["AWS_EC2_METADATA_SERVICE_ENDPOINT"] != "":
		return instanceRole(strings.TrimSuffix(env["AWS_EC2_METADATA_SERVICE_ENDPOINT"], "/")), nil
	case c.CloudMetadata:
		return instanceRole("http://" + instanceHost), nil
	}

	return keySource{}, errors.New("no credentials: " + credentialsAdvice)
}

const credentialsAdvice = "set --bucket-access-key-file and --bucket-secret-key-file, " +
	"or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the node a role"

func keyFiles(access, secret string) keySource {
	return keySource{name: "the file " + access, alwaysFetch: true, fetch: func(context.Context) (k keys, err error) {
		k.AccessKeyID, err = rest.ReadSecret(access)
		if err == nil {
			k.SecretAccessKey, err = rest.ReadSecret(secret)
		}
		return k, err
	}}
}

// webIdentity returns a source that exchanges the token in file, such as a Kubernetes service
// account token, for the temporary keys of an IAM role.
func (c *Config) webIdentity(client *http.Client, region, file, role string) (keySource, error) {
	explicitSTS := c.Env["AWS_ENDPOINT_URL_STS"]
	sts := cmp.Or(explicitSTS, c.Env["AWS_ENDPOINT_URL"], amazonURL("sts", region))
	if u, err := url.Parse(sts); explicitSTS == "" && (err != nil || !rest.IsTLSOrLoopback(u)) {
		return keySource{}, errors.New("the token of the web identity would go to AWS_ENDPOINT_URL without https: " +
			"use https, or name the token service in AWS_ENDPOINT_URL_STS")
	}

	name := strings.TrimSuffix("the web identity in "+file+" as "+role, " as ")
	return keySource{name: name, fetch: func(ctx context.Context) (keys, error) {
		token, err := rest.ReadSecret(file)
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
			return keys{}, errors.New(rest.Redact(err.Error(), token))
		}
		return k, nil
	}}, nil
}
