package gcs

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

// This test sends no request. Those that do are in cmd/e2e/clouds, in a closed network.
func TestOpenChoosesServerAndCredential(t *testing.T) {
	type env = map[string]string
	file := func(text string) string {
		name := t.TempDir() + "/application_default_credentials.json"
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	key, user := file("\ufeff{\"type\": \"service_account\"}\r\n"), file(`{"type": "authorized_user"}`)
	address := bucket.Address{Service: bucket.Google, Bucket: "test"}

	for want, c := range map[string]rest.Config{
		"googleapis.com, the metadata server": {CloudMetadata: true},
		"unset AWS_EC2_METADATA_DISABLED":     {CloudMetadata: true, Env: env{"AWS_EC2_METADATA_DISABLED": "true"}},
		"no credentials":                      {},
		"http://localhost:1, the defaults":    {CloudMetadata: true, Env: env{"STORAGE_EMULATOR_HOST": "localhost:1"}},
		"the file " + key:                     {SecretKeyFile: key, Env: env{"GOOGLE_APPLICATION_CREDENTIALS": user}},
		"the file " + user:                    {Env: env{"CLOUDSDK_CONFIG": filepath.Dir(user)}},
		"https://gcs.test, ":                  {SecretKeyFile: key, Endpoint: "https://gcs.test/storage/v1/"},
		"an HMAC key works only":              {SecretKeyFile: file("hidden")},
		"without TLS":                         {SecretKeyFile: key, Endpoint: "http://gcs.test"},
		"the endpoint must be":                {Endpoint: "https://gcs.test?key=hidden"},
	} {
		store, err := Open(address, c)
		got := fmt.Sprint(err)
		if err == nil {
			got = store.Server() + ", " + store.Keys.Source.Name
		}
		if !strings.Contains(got, want) || strings.Contains(got, "hidden") {
			t.Errorf("got %q, want %q and no secret", got, want)
		}
	}
}
