package bucket

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// Service is a kind of object store. Its value is the scheme of an [Address].
type Service string

// The supported services.
const (
	S3     Service = "s3"
	Google Service = "gs"
	Azure  Service = "azblob"
)

// Forms lists the forms of an address, for help and errors.
const Forms = "s3://NAME/PREFIX, gs://BUCKET/PREFIX or azblob://ACCOUNT/CONTAINER/PREFIX"

// bucketNames has each service's rule for the name of a bucket.
var bucketNames = map[Service]struct{ pattern, rule string }{
	S3: {`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`,
		"the name of a bucket has 3 to 63 letters, digits, dots and hyphens"},
	Google: {`^[a-z0-9][a-z0-9._-]{1,220}[a-z0-9]$`,
		"the name of a bucket has 3 to 222 lower-case letters, digits, dots, hyphens and underscores"},
	Azure: {`^[a-z0-9]{3,24}/[a-z0-9][a-z0-9-]{1,61}[a-z0-9]$`,
		"want azblob://ACCOUNT/CONTAINER/PREFIX: the name of a storage account has 3 to 24 lower-case letters " +
			"and digits, and that of a container has 3 to 63 and may have hyphens"},
}

// ServiceOf returns the service that the scheme of s names, or "" if s is no address of a bucket.
func ServiceOf(s string) Service {
	scheme, _, ok := strings.Cut(s, "://")
	if _, isKnown := bucketNames[Service(scheme)]; !ok || !isKnown {
		return ""
	}
	return Service(scheme)
}

// SoftDelete tells the operator what the service's soft delete means for an object that must be
// erased. It returns "" if the service has no such feature.
func (s Service) SoftDelete() string {
	switch s {
	case Google:
		return "a soft-deleted object cannot be erased before the bucket's soft delete duration ends, " +
			"by default after 7 days"
	case Azure:
		return "a soft-deleted blob stays for the account's retention period; to erase it sooner, " +
			"turn soft delete off, undelete the blob, and delete it again"
	}
	return ""
}

// Address identifies a bucket and, optionally, a key prefix within it.
type Address struct {
	Service Service
	Account string // the storage account on Azure, and otherwise empty
	Bucket  string // on Azure, the container
	Prefix  string // ends in a slash unless it is empty
}

// ParseAddress parses one of the [Forms], with or without a prefix. Errors do not quote s, which
// may accidentally contain a secret.
func ParseAddress(s string) (Address, error) {
	a := Address{Service: ServiceOf(s)}
	if a.Service == "" {
		return Address{}, errors.New("want " + Forms)
	}

	_, rest, _ := strings.Cut(s, "://")
	name, prefix, _ := strings.Cut(strings.TrimRight(rest, "/"), "/")
	a.Bucket = name
	if a.Service == Azure {
		a.Account = name
		a.Bucket, prefix, _ = strings.Cut(prefix, "/")
		name += "/" + a.Bucket
	}

	switch names := bucketNames[a.Service]; {
	case strings.ContainsAny(rest, "@?#") || strings.Contains(name, ":"):
		return Address{}, errors.New("want an address without keys, port or options; " +
			"they have flags of their own, such as --bucket-endpoint")
	case !regexp.MustCompile(names.pattern).MatchString(name):
		return Address{}, errors.New(names.rule)
	case prefix == "":
		return a, nil
	case prefix == "." || !fs.ValidPath(prefix):
		return Address{}, errors.New("the prefix must not have an element that is empty, or only one or two dots")
	}

	a.Prefix = prefix + "/"
	return a, nil
}

// String formats a in the syntax that [ParseAddress] accepts, without a trailing slash.
func (a Address) String() string {
	return fmt.Sprintf("%s://%s", a.Service, path.Join(a.Account, a.Bucket, a.Prefix))
}

// SameBucket reports whether two addresses are valid, and differ at most in their prefixes.
func SameBucket(x, y string) bool {
	a, errA := ParseAddress(x)
	b, errB := ParseAddress(y)
	a.Prefix = b.Prefix
	return errA == nil && errB == nil && a == b
}

// MayBeAliases reports whether two addresses differ only in their service. Google serves a bucket
// as gs:// and as s3://, but another server may have a bucket of the same name.
func MayBeAliases(x, y string) bool {
	_, a, _ := strings.Cut(x, "://")
	_, b, _ := strings.Cut(y, "://")
	return x != y && a == b
}
