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

// Address is a prefix in a bucket.
type Address struct {
	Bucket string
	Prefix string // empty, or with a slash at the end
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

// String returns the form that [ParseAddress] reads, without a slash at the end.
func (a Address) String() string { return strings.TrimSuffix(Scheme+a.Bucket+"/"+a.Prefix, "/") }
