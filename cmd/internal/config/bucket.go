package config

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/azure"
	"modmirror/mirror/store/bucket/gcs"
	"modmirror/mirror/store/bucket/rest"
	"modmirror/mirror/store/bucket/s3"
)

// Bucket holds the settings for a node's bucket.
type Bucket struct {
	URL string // a [bucket.Address], or empty if no bucket is configured
	// Keep is how long backup history is retained, and thus how far back in time a restore can go.
	Keep      time.Duration
	CacheSize Size // disk space for local zips; 0 means keep all
	// If OwnSumDB is true, the mirror's own checksum database serves a tree head only after the
	// records that it covers have been backed up to the bucket.
	OwnSumDB bool
	ReadOnly bool // read zips from the bucket, but never write to it
	Access   BucketAccess
}

func (c *Bucket) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.URL, "bucket", "",
		"back up continuously to this `address`, and fetch missing zips from it: "+bucket.Forms)
	fs.DurationVar(&c.Keep, "bucket-keep", 7*24*time.Hour, "how far back a restore from the bucket can go")
	fs.Var(&c.CacheSize, "cache-size",
		"with --bucket or on an edge, size limit for the zips on this node, such as 50GB; 0: keep all")
	fs.BoolVar(&c.OwnSumDB, "own-sumdb-bucket", false,
		"serve a tree head of the private checksum database only after its records are in the bucket")
	fs.BoolVar(&c.ReadOnly, "bucket-read-only", false,
		"for a test restore: read zips from the bucket, write no backup, and sign nothing")
	c.Access.Flags(fs)
}

func (c *Bucket) validate(isEdge bool) error {
	switch {
	case c.URL == "" && c.CacheSize > 0 && !isEdge:
		return Errorf("--cache-size needs --bucket, which keeps the other zips; " +
			"without a bucket, remove it to keep all zips, or see --max-size")
	case c.URL == "" && c.OwnSumDB:
		return Errorf("--own-sumdb-bucket needs --bucket")
	case c.URL == "" && c.ReadOnly:
		return Errorf("--bucket-read-only needs --bucket")
	case c.URL == "":
		return nil
	case c.Keep < 0:
		return Errorf("--bucket-keep must not be negative")
	}

	address, err := bucket.ParseAddress(c.URL)
	if err != nil {
		return Errorf("--bucket: %v", err)
	}
	if err := rest.Config(c.Access).Check(address.Service); err != nil {
		return Errorf("%v", err)
	}
	return nil
}

// CheckEndpoint returns the error with which a node would refuse the endpoint, or another setting of
// the driver. It ignores missing files and credentials, which only the node's machine needs.
func (c *Bucket) CheckEndpoint(build Build) error {
	if c.URL == "" {
		return nil
	}

	address, _ := bucket.ParseAddress(c.URL) // validate reports a malformed address
	if _, err := c.Access.openDriver(build, address); errors.As(err, new(rest.SettingError)) {
		return Errorf("bucket %s: %v", address, err)
	}
	return nil
}

// IsBucket reports whether a command-line argument has the scheme of a bucket.
func IsBucket(arg string) bool { return bucket.ServiceOf(arg) != "" }

// BucketAccess holds the settings for connecting to a bucket. They are used both by nodes and by
// commands that take its address. [BucketAccess.Client] adds the fields that describe the process.
type BucketAccess rest.Config

// Flags declares c's settings on fs.
func (c *BucketAccess) Flags(fs *pflag.FlagSet) {
	Group(fs, "Bucket", func(fs *pflag.FlagSet) {
		fs.StringVar(&c.Endpoint, "bucket-endpoint", "",
			"`URL` of the server, or of the Azure storage account (default: the cloud's variables, else its own server)")
		fs.StringVar(&c.Region, "bucket-region", "",
			"`region` of an S3 bucket (default: $AWS_REGION, else that of the profile, else us-east-1)")
		fs.StringVar(&c.CAFile, "bucket-ca-file", "",
			"also trust the CAs in this PEM `file` for the bucket (default: $AWS_CA_BUNDLE for S3)")
		fs.StringVar(&c.Addressing, "bucket-addressing", "auto",
			"`auto|path|host`: path-style or virtual-hosted S3 URLs")
		fs.StringVar(&c.AccessKeyFile, "bucket-access-key-file", "",
			"`file` with the S3 access key id; read again when it changes (default: the AWS_ variables, profile or role)")
		fs.StringVar(&c.SecretKeyFile, "bucket-secret-key-file", "",
			"`file` with the S3 secret key, Google's JSON credential, or Azure's account key or SAS")
		fs.StringVar(&c.Encryption, "bucket-encryption", "",
			"`sse-s3|sse-kms`: server-side encryption for new S3 objects (default: the bucket's setting)")
		fs.StringVar(&c.KMSKey, "bucket-kms-key", "", "`id` or ARN of the key for --bucket-encryption sse-kms")
	})
}

// Open returns the object store at an address such as s3://NAME/PREFIX. It makes no request.
func (c *BucketAccess) Open(build Build, address string) (bucket.Store, error) {
	store, err := c.Client(build, address)
	if err != nil {
		return nil, err
	}
	return store, nil
}

// Client is like Open, but its result can also describe the server and the credential.
func (c *BucketAccess) Client(build Build, address string) (*rest.Store, error) {
	parsed, err := bucket.ParseAddress(address)
	if err != nil {
		return nil, Errorf("address of the bucket: %v", err)
	}

	if err := rest.Config(*c).Check(parsed.Service); err != nil {
		return nil, Errorf("%v", err)
	}

	store, err := c.openDriver(build, parsed)
	if err != nil {
		return nil, Errorf("bucket %s: %v", parsed, err)
	}
	return store, nil
}

func (c *BucketAccess) openDriver(build Build, address bucket.Address) (*rest.Store, error) {
	settings := rest.Config(*c)
	settings.CloudMetadata = build.CloudMetadata
	settings.Version = build.Version
	settings.Env = map[string]string{}
	for _, v := range os.Environ() {
		name, value, _ := strings.Cut(v, "=")
		settings.Env[name] = value
	}
	settings.Home, _ = os.UserHomeDir() // a service user may have no home directory

	switch address.Service {
	case bucket.Google:
		return gcs.Open(address, settings)
	case bucket.Azure:
		return azure.Open(address, settings)
	}
	return s3.Open(address, s3.Config(settings))
}

// ShareSettings reports whether two buckets are in the same service and account.
func ShareSettings(x, y string) bool {
	a, _ := bucket.ParseAddress(x) // opening a bucket reports a malformed address
	b, _ := bucket.ParseAddress(y)
	return a.Service == b.Service && a.Account == b.Account
}

// For returns the settings for another address, given that c describes the bucket at home, which
// may be empty. An endpoint and a key belong to one service and account, so any other bucket is
// reached with its cloud's variables alone.
func (c *BucketAccess) For(home, other string) (*BucketAccess, error) {
	if ShareSettings(home, other) {
		return c, nil
	}

	// An s3:// address does not say which server has the bucket, so do not assume Amazon's.
	variables := []string{"ENDPOINT_URL", "ENDPOINT_URL_S3", "REGION", "PROFILE", "ACCESS_KEY_ID", "ROLE_ARN"}
	isSet := func(name string) bool { return os.Getenv("AWS_"+name) != "" }
	switch {
	case bucket.ServiceOf(other) != bucket.S3 || slices.ContainsFunc(variables, isSet):
		return &BucketAccess{CAFile: c.CAFile}, nil
	case home == "":
		return nil, fmt.Errorf("no setting says where %s is: set --bucket-endpoint or --bucket-region", other)
	}
	return nil, fmt.Errorf("no setting says where %s is: set AWS_REGION or AWS_ENDPOINT_URL, and its credential", other)
}
