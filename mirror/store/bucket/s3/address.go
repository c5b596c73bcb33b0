package s3

import (
	"errors"
	"io/fs"
	"regexp"
	"strings"
)

// Scheme is the URL scheme prefix of a bucket address.
const Scheme = "s3://"

var bucketName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`)

// Address identifies a bucket and, optionally, a key prefix within it.
type Address struct {
	Bucket string
	Prefix string // ends in a slash unless it is empty
}

// ParseAddress parses s3://NAME or s3://NAME/PREFIX. Errors do not quote s, which may accidentally
// contain a secret key.
func ParseAddress(s string) (Address, error) {
	rest, ok := strings.CutPrefix(s, Scheme)
	if !ok {
		return Address{}, errors.New("want s3://NAME or s3://NAME/PREFIX")
	}

	name, prefix, _ := strings.Cut(strings.TrimRight(rest, "/"), "/")
	switch {
	case strings.ContainsAny(rest, "@?#") || strings.Contains(name, ":"):
		return Address{}, errors.New("want s3://NAME/PREFIX without keys, port or options; " +
			"they have flags of their own, such as --bucket-endpoint")
	case !bucketName.MatchString(name):
		return Address{}, errors.New("the name of a bucket has 3 to 63 letters, digits, dots and hyphens")
	case prefix == "":
		return Address{Bucket: name}, nil
	case prefix == "." || !fs.ValidPath(prefix):
		return Address{}, errors.New("the prefix must not have an element that is empty, or only one or two dots")
	}
	return Address{Bucket: name, Prefix: prefix + "/"}, nil
}

// String formats a in the syntax that [ParseAddress] accepts, without a trailing slash.
func (a Address) String() string { return strings.TrimSuffix(Scheme+a.Bucket+"/"+a.Prefix, "/") }
