package s3

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"modmirror/mirror/store/bucket/rest"
)

// Config specifies how to connect to a bucket. Its fields take precedence over the AWS_ environment
// variables, which in turn take precedence over the profile in ~/.aws.
type Config rest.Config

func (c *Config) endpointAndRegion(p profile) (*url.URL, string, error) {
	region := cmp.Or(c.Region, c.Env["AWS_REGION"], c.Env["AWS_DEFAULT_REGION"], p.settings["region"])
	endpoint := cmp.Or(c.Endpoint, c.Env["AWS_ENDPOINT_URL_S3"], c.Env["AWS_ENDPOINT_URL"], p.settings["endpoint_url"],
		amazonURL("s3", cmp.Or(region, defaultRegion)))

	u, ok := rest.ParseEndpoint(endpoint)
	if !ok || u.Path != "" {
		// The error does not quote the URL, which may contain a password.
		return nil, "", rest.SettingError("the endpoint must be https://HOST[:PORT] or http://HOST[:PORT], " +
			"without keys or the bucket's name")
	}

	return u, cmp.Or(c.Region, s3utils.GetRegionFromURL(*u), region, defaultRegion), nil
}

const defaultRegion = "us-east-1"

func amazonURL(service, region string) string {
	if strings.HasPrefix(region, "cn-") {
		return "https://" + service + "." + region + ".amazonaws.com.cn"
	}
	return "https://" + service + "." + region + ".amazonaws.com"
}

func (c *Config) addressingStyle() (minio.BucketLookupType, error) {
	switch c.Addressing {
	case "", "auto":
		return minio.BucketLookupAuto, nil
	case "path":
		return minio.BucketLookupPath, nil
	case "host":
		return minio.BucketLookupDNS, nil
	}
	return 0, rest.SettingError(fmt.Sprintf("addressing %q: want auto, path or host", c.Addressing))
}

func (c *Config) encryption() (encrypt.ServerSide, error) {
	switch {
	case c.Encryption == "sse-kms":
		return encrypt.NewSSEKMS(c.KMSKey, nil)
	case c.KMSKey != "":
		return nil, rest.SettingError("a KMS key needs the encryption sse-kms")
	case c.Encryption == "sse-s3":
		return encrypt.NewSSE(), nil
	case c.Encryption == "":
		return nil, nil
	}
	return nil, rest.SettingError(fmt.Sprintf("encryption %q: want sse-s3 or sse-kms", c.Encryption))
}
