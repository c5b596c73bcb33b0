package config

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestBucketSettings(t *testing.T) {
	for args, want := range map[string]string{
		"--bucket s3://name/p --cache-size 50GB --own-sumdb-bucket --bucket-keep 2w": "<nil>",

		"--cache-size 50GB":                    "needs --bucket",
		"--own-sumdb-bucket":                   "needs --bucket",
		"--bucket gcs://name":                  "want s3://NAME",
		"--bucket s3://name --bucket-keep -1h": "negative",

		"--bucket gs://name --bucket-secret-key-file key":          "<nil>",
		"--bucket gs://name --bucket-region auto":                  "--bucket-region is only for s3://",
		"--bucket gs://name --bucket-addressing path":              "--bucket-addressing is only for s3://",
		"--bucket gs://name --bucket-kms-key k":                    "default Cloud KMS key",
		"--bucket azblob://acme/name --bucket-encryption sse-s3":   "customer-managed key",
		"--bucket azblob://acme/name --bucket-access-key-file key": "an account key or a SAS",
	} {
		var c Node
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		c.Flags(fs)
		if err := errors.Join(fs.Parse(strings.Fields(args)), c.Validate()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

func TestBucketReadsVariables(t *testing.T) {
	for name, value := range map[string]string{"AWS_ENDPOINT_URL_S3": "http://127.0.0.1:1", "AWS_REGION": "home", "AWS_PROFILE": "",
		"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_CA_BUNDLE": "", "HOME": t.TempDir()} {
		t.Setenv(name, value)
	}
	if store, err := new(BucketAccess).Client(Build{}, "s3://name"); err != nil || store.Server() != "http://127.0.0.1:1, region home" {
		t.Errorf("Client: %v, %v", store, err)
	}
	if store, err := (&BucketAccess{Encryption: "aes"}).Open(Build{}, "s3://name"); store != nil || !errors.Is(err, ErrUsage) {
		t.Errorf("Open with a wrong setting: %v, %v", store, err)
	}
}

func TestBucketSettingsStayWithTheirAccount(t *testing.T) {
	t.Setenv("AWS_REGION", "home")
	settings := BucketAccess{Endpoint: "https://home.test", SecretKeyFile: "key", CAFile: "ca"}
	for addresses, want := range map[string]bool{
		"s3://new s3://old":                    true,
		"gs://new gs://old":                    true,
		"azblob://acme/new azblob://acme/old":  true,
		"azblob://acme/new azblob://other/new": false,
		"gs://new s3://new":                    false,
		"s3://new gs://old":                    false,
	} {
		home, other, _ := strings.Cut(addresses, " ")
		got, err := settings.For(home, other)
		if err != nil || (got.Endpoint+got.SecretKeyFile != "") != want || got.CAFile != "ca" {
			t.Errorf("For(%s) = %+v, %v, want the endpoint and key: %v", addresses, got, err, want)
		}
	}
}
