package s3

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/base/textfile"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Config specifies how to connect to a bucket. Its fields take precedence over the AWS_ environment
// variables, which in turn take precedence over the profile in ~/.aws.
type Config struct {
	Endpoint   string // URL of the server; defaults to Amazon S3
	Region     string // defaults to the region in the endpoint's host name, or else us-east-1
	CAFile     string // a PEM file with CAs to trust in addition to the system roots
	Addressing string // "path", "host" or "auto" (the default), which depends on the provider
	Encryption string // "sse-s3", "sse-kms", or empty for the bucket's default
	KMSKey     string // the key for "sse-kms", or empty for the default key

	AccessKeyFile, SecretKeyFile string // set both or neither

	Env  map[string]string // the AWS_ variables
	Home string            // the home directory that contains .aws; may be empty

	// CloudMetadata allows requests to the well-known metadata addresses for instance and container
	// roles. If it is false, only addresses given explicitly in Env are contacted.
	CloudMetadata bool

	Version string // the program's version, for User-Agent
	// Stall is how long a request may make no progress before it fails. The default is 30s.
	Stall time.Duration
}

func (c *Config) endpointAndRegion(p profile) (*url.URL, string, error) {
	region := cmp.Or(c.Region, c.Env["AWS_REGION"], c.Env["AWS_DEFAULT_REGION"], p.settings["region"])
	endpoint := cmp.Or(c.Endpoint, c.Env["AWS_ENDPOINT_URL_S3"], c.Env["AWS_ENDPOINT_URL"], p.settings["endpoint_url"],
		amazonURL("s3", cmp.Or(region, defaultRegion)))

	u, err := url.Parse(endpoint)
	if err != nil || !isEndpoint(u) {
		// The error does not quote the URL, which may contain a password.
		return nil, "", errors.New("the endpoint must be https://HOST[:PORT] or http://HOST[:PORT], " +
			"without keys or the bucket's name")
	}

	u.Path = ""
	return u, cmp.Or(c.Region, s3utils.GetRegionFromURL(*u), region, defaultRegion), nil
}

// isEndpoint reports whether u names an HTTP server, without a user, a path or a query.
func isEndpoint(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasMore := u.User != nil || strings.Trim(u.Path, "/") != "" || u.RawQuery != ""
	return isHTTP && u.Host != "" && !hasMore
}

const defaultRegion = "us-east-1"

func amazonURL(service, region string) string {
	if strings.HasPrefix(region, "cn-") {
		return "https://" + service + "." + region + ".amazonaws.com.cn"
	}
	return "https://" + service + "." + region + ".amazonaws.com"
}

// rootCAs returns the trusted CAs, or nil to use the system roots.
func (c *Config) rootCAs(p profile) (*x509.CertPool, error) {
	file := cmp.Or(c.CAFile, c.Env["AWS_CA_BUNDLE"], p.settings["ca_bundle"])
	if file == "" {
		return nil, nil
	}

	pem, err := textfile.Read(file, textfile.MaxSize)
	if err != nil {
		return nil, fmt.Errorf("CA file: %v", err)
	}

	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("CA file %s has no PEM certificate", file)
	}
	return pool, nil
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
	return 0, fmt.Errorf("addressing %q: want auto, path or host", c.Addressing)
}

func (c *Config) encryption() (encrypt.ServerSide, error) {
	switch {
	case c.Encryption == "sse-kms":
		return encrypt.NewSSEKMS(c.KMSKey, nil)
	case c.KMSKey != "":
		return nil, errors.New("a KMS key needs the encryption sse-kms")
	case c.Encryption == "sse-s3":
		return encrypt.NewSSE(), nil
	case c.Encryption == "":
		return nil, nil
	}
	return nil, fmt.Errorf("encryption %q: want sse-s3 or sse-kms", c.Encryption)
}
