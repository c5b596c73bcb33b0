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
		"--bucket gs://name":                   "want s3://NAME",
		"--bucket s3://name --bucket-keep -1h": "negative",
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
	if store, err := new(S3).Client(Build{}, "s3://name"); err != nil || store.Server() != "http://127.0.0.1:1, region home" {
		t.Errorf("Client: %v, %v", store, err)
	}
	if store, err := (&S3{Encryption: "aes"}).Open(Build{}, "s3://name"); store != nil || !errors.Is(err, ErrUsage) {
		t.Errorf("Open with a wrong setting: %v, %v", store, err)
	}
}
