package rest

import (
	"crypto/x509"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/base/textfile"
	"modmirror/mirror/store/bucket"
)

// Config specifies how to connect to a bucket. Its fields take precedence over Env, which in turn
// takes precedence over the files in Home.
type Config struct {
	Endpoint string // URL of the server; defaults to that of the cloud
	CAFile   string // a PEM file with CAs to trust in addition to the system roots
	// SecretKeyFile has the secret key for S3, the JSON credentials for Google, or an account key,
	// a SAS or a connection string for Azure.
	SecretKeyFile string

	// The settings of this group are only for S3.
	AccessKeyFile string // set together with SecretKeyFile
	Region        string // defaults to the region in the endpoint's host name, or else us-east-1
	Addressing    string // "path", "host" or "auto" (the default), which depends on the provider
	Encryption    string // "sse-s3", "sse-kms", or empty for the bucket's default
	KMSKey        string // the key for "sse-kms", or empty for the default key

	Env  map[string]string // the environment variables
	Home string            // the home directory, with the settings of the clouds' tools; may be empty

	// CloudMetadata allows requests to the well-known metadata addresses for the identity of a
	// machine or container. If it is false, only addresses given explicitly in Env are contacted.
	CloudMetadata bool

	Version string // the program's version, for User-Agent
	// Stall is how long a request may be silent before it fails. The default is 30s.
	Stall time.Duration
}

// SettingError is a driver's refusal of an endpoint or another setting, as opposed to a missing file
// or credential.
type SettingError string

func (e SettingError) Error() string { return string(e) }

// Check returns an error if c has a setting that the service lacks.
func (c Config) Check(service bucket.Service) error {
	if service == bucket.S3 {
		return nil
	}

	secret, encryption := "the JSON key of a service account", "a default Cloud KMS key on the bucket"
	if service == bucket.Azure {
		secret, encryption = "an account key or a SAS", "a customer-managed key on the storage account"
	}

	var flag, remedy string
	switch {
	case c.AccessKeyFile != "":
		flag, remedy = "access-key-file", "and use a workload identity, or "+secret+" in --bucket-secret-key-file"
	case c.Region != "":
		flag, remedy = "region", "because the address determines the location"
	case c.Addressing != "" && c.Addressing != "auto":
		flag, remedy = "addressing", "and name another server only with --bucket-endpoint"
	case c.Encryption != "":
		flag, remedy = "encryption", "because all objects are encrypted; for your own key, set "+encryption
	case c.KMSKey != "":
		flag, remedy = "kms-key", "and set "+encryption
	default:
		return nil
	}
	return fmt.Errorf("--bucket-%s is only for s3://, not for %s://: remove it, %s", flag, service, remedy)
}

// AllowsMetadata reports whether the machine's metadata service may be contacted. Only Amazon
// defines a variable that forbids it, so that one holds for all clouds.
func (c Config) AllowsMetadata() bool {
	return c.CloudMetadata && !strings.EqualFold(c.Env["AWS_EC2_METADATA_DISABLED"], "true")
}

// rootCAs returns the trusted CAs, or nil to use the system roots.
func (c Config) rootCAs() (*x509.CertPool, error) {
	if c.CAFile == "" {
		return nil, nil
	}

	pem, err := textfile.Read(c.CAFile, textfile.MaxSize)
	if err != nil {
		return nil, fmt.Errorf("CA file: %v", err)
	}

	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("CA file %s has no PEM certificate", c.CAFile)
	}
	return pool, nil
}

// ParseEndpoint parses the URL of an HTTP server, and removes trailing slashes. It refuses a user
// and a query, which may be secret, so the caller's error must not quote s.
func ParseEndpoint(s string) (_ *url.URL, ok bool) {
	u, err := url.Parse(strings.TrimRight(s, "/"))
	if err != nil {
		return nil, false
	}

	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return u, isHTTP && u.Host != "" && u.User == nil && u.RawQuery == ""
}

// IsTLSOrLoopback reports whether a request to u is encrypted, or stays on this machine.
func IsTLSOrLoopback(u *url.URL) bool {
	ip, _ := netip.ParseAddr(u.Hostname())
	return u.Scheme == "https" || ip.IsLoopback() || u.Hostname() == "localhost"
}

// ReadSecret reads a file that must contain a single line. Errors never include its contents.
func ReadSecret(file string) (string, error) {
	data, err := textfile.Read(file, textfile.MaxSize)
	if err != nil {
		return "", fmt.Errorf("%v", err) // not wrapped, because fs.ErrNotExist means a missing object
	}

	text, err := textfile.Decode(data)
	text = strings.TrimSpace(text)
	if err != nil || text == "" || strings.Contains(text, "\n") {
		return "", fmt.Errorf("%s must have one line, with the key or token only", file)
	}
	return text, nil
}
