package bucket

import (
	"strings"
	"testing"
)

func TestParseAddress(t *testing.T) {
	for _, text := range []string{"s3://name", "s3://name/", "s3://my.name/a/b/", "gs://my_name/a",
		"azblob://acme/mirror", "azblob://acme/my-mirror/a/b/"} {
		if a, err := ParseAddress(text); err != nil || a.String() != strings.TrimSuffix(text, "/") {
			t.Errorf("ParseAddress(%q) = %q, %v, want the same address", text, a, err)
		}
	}

	for _, text := range []string{"name/a", "s3", "s3://", "s3://name//a", "s3://name/a/../b", "s3://name/.",
		"s3://host:9000/name", "s3://name?region=x", "s3://id:hidden/x@name", "gcs://name", "gs://Name",
		"azblob://mirror", "azblob://acme//a", "azblob://acme.example.com/mirror", "azblob://acme/mirror?sig=hidden"} {
		if a, err := ParseAddress(text); err == nil || strings.Contains(err.Error(), "hidden") {
			t.Errorf("ParseAddress(%q) = %q, %v, want an error without the secret", text, a, err)
		}
	}
}

func TestSameBucket(t *testing.T) {
	for pair, want := range map[string]bool{
		"gs://one/a gs://one/b":                 true,
		"azblob://acme/one/a azblob://acme/one": true,
		"gs://one/a gs://two/a":                 false,
		"gs://one s3://one":                     false,
		"azblob://acme/one azblob://acme/two":   false,
		"azblob://acme/one azblob://other/one":  false,
		" ":                                     false,
	} {
		if x, y, _ := strings.Cut(pair, " "); SameBucket(x, y) != want {
			t.Errorf("SameBucket(%q, %q) = %v, want %v", x, y, !want, want)
		}
	}
}
