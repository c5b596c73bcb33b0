package config

import (
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/s3"
)

// Bucket holds the settings for a node's S3 bucket.
type Bucket struct {
	URL string // s3://NAME/PREFIX, or empty if no bucket is configured
	// Keep is how long backup history is retained, and thus how far back in time a restore can go.
	Keep      time.Duration
	CacheSize Size // disk space for local zips; 0 means keep all
	// If OwnSumDB is true, the mirror's own checksum database serves a tree head only after the
	// records that it covers have been backed up to the bucket.
	OwnSumDB bool
	ReadOnly bool // read zips from the bucket, but never write to it
	S3       S3
}

func (c *Bucket) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.URL, "bucket", "",
		"back up continuously to this `s3://NAME/PREFIX`, and fetch missing zips from it")
	fs.DurationVar(&c.Keep, "bucket-keep", 7*24*time.Hour, "how far back a restore from the bucket can go")
	fs.Var(&c.CacheSize, "cache-size",
		"with --bucket or on an edge, size limit for the zips on this node, such as 50GB; 0: keep all")
	fs.BoolVar(&c.OwnSumDB, "own-sumdb-bucket", false,
		"serve a tree head of the private checksum database only after its records are in the bucket")
	fs.BoolVar(&c.ReadOnly, "bucket-read-only", false,
		"for a test restore: read zips from the bucket, write no backup, and sign nothing")
	c.S3.Flags(fs)
}

func (c *Bucket) validate(isEdge bool) error {
	switch {
	case c.URL == "" && c.CacheSize > 0 && !isEdge:
		return Errorf("--cache-size needs --bucket, which keeps the other zips; without a bucket, see --max-size")
	case c.URL == "" && c.OwnSumDB:
		return Errorf("--own-sumdb-bucket needs --bucket")
	case c.URL == "" && c.ReadOnly:
		return Errorf("--bucket-read-only needs --bucket")
	case c.URL == "":
		return nil
	case c.Keep < 0:
		return Errorf("--bucket-keep must not be negative")
	}

	if _, err := s3.ParseAddress(c.URL); err != nil {
		return Errorf("--bucket: %v", err)
	}
	return nil
}

// IsBucket reports whether a command-line argument is an s3:// address.
func IsBucket(arg string) bool { return strings.HasPrefix(arg, s3.Scheme) }

// S3 holds the settings for connecting to a bucket. They are used both by nodes and by commands
// that take an s3:// address. [S3.Client] adds the fields that describe the process.
type S3 s3.Config

// Flags declares c's settings on fs.
func (c *S3) Flags(fs *pflag.FlagSet) {
	Group(fs, "Bucket", func(fs *pflag.FlagSet) {
		fs.StringVar(&c.Endpoint, "bucket-endpoint", "",
			"`URL` of the S3 server (default: $AWS_ENDPOINT_URL, else Amazon S3)")
		fs.StringVar(&c.Region, "bucket-region", "",
			"`region` of the bucket (default: $AWS_REGION, else that of the profile, else us-east-1)")
		fs.StringVar(&c.CAFile, "bucket-ca-file", "",
			"also trust the CAs in this PEM `file` for the S3 server (default: $AWS_CA_BUNDLE)")
		fs.StringVar(&c.Addressing, "bucket-addressing", "auto",
			"`auto|path|host`: path-style or virtual-hosted URLs")
		fs.StringVar(&c.AccessKeyFile, "bucket-access-key-file", "",
			"`file` with the access key id; read again when it changes (default: the AWS_ variables, profile or role)")
		fs.StringVar(&c.SecretKeyFile, "bucket-secret-key-file", "",
			"`file` with the secret key for --bucket-access-key-file")
		fs.StringVar(&c.Encryption, "bucket-encryption", "",
			"`sse-s3|sse-kms`: server-side encryption for new objects (default: the bucket's setting)")
		fs.StringVar(&c.KMSKey, "bucket-kms-key", "", "`id` or ARN of the key for --bucket-encryption sse-kms")
	})
}

// Open returns the object store at an address such as s3://NAME/PREFIX. It makes no request.
func (c *S3) Open(build Build, address string) (bucket.Store, error) {
	store, err := c.Client(build, address)
	if err != nil {
		return nil, err
	}
	return store, nil
}

// Client is like Open, but returns the S3 client itself, whose methods can also test the connection
// and the credentials.
func (c *S3) Client(build Build, address string) (*s3.Store, error) {
	parsed, err := s3.ParseAddress(address)
	if err != nil {
		return nil, Errorf("address of the bucket: %v", err)
	}

	settings := s3.Config(*c)
	settings.CloudMetadata = build.CloudMetadata
	settings.Version = build.Version
	settings.Env = map[string]string{}
	for _, v := range os.Environ() {
		if name, value, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			settings.Env[name] = value
		}
	}
	settings.Home, _ = os.UserHomeDir() // a service user may have no home directory

	store, err := s3.Open(parsed, settings)
	if err != nil {
		return nil, Errorf("bucket %s: %v", parsed, err)
	}
	return store, nil
}
