package azure

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

// This test sends no request. Those that do are in cmd/e2e/clouds, in a closed network.
func TestOpenChoosesServerAndCredential(t *testing.T) {
	type env = map[string]string
	file := func(text string) string {
		name := t.TempDir() + "/key"
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	const sas = "sv=2026-02-06&sig=hidden"
	address := bucket.Address{Service: bucket.Azure, Account: "acme", Bucket: "test"}

	for want, c := range map[string]rest.Config{
		"windows.net, the managed identity":    {CloudMetadata: true},
		"unset AWS_EC2_METADATA_DISABLED":      {CloudMetadata: true, Env: env{"AWS_EC2_METADATA_DISABLED": "true"}},
		"no credentials":                       {Env: env{"AZURE_STORAGE_ACCOUNT": "other", "AZURE_STORAGE_KEY": "a2V5"}},
		", AZURE_STORAGE_KEY":                  {Env: env{"AZURE_STORAGE_ACCOUNT": "acme", "AZURE_STORAGE_KEY": "a2V5"}},
		", AZURE_STORAGE_SAS_TOKEN":            {Env: env{"AZURE_STORAGE_SAS_TOKEN": "?" + sas}},
		"https://acme.blob.gov.test, the file": {SecretKeyFile: file("AccountName=acme;AccountKey=a2V5;EndpointSuffix=gov.test")},
		"https://acme.test, the file":          {SecretKeyFile: file("\ufeff\"https://acme.test/test?" + sas + "\"\r\n")},
		"not for the account acme":             {SecretKeyFile: file("BlobEndpoint=https://b.blob.test;SharedAccessSignature=" + sas)},
		"must have an account key":             {SecretKeyFile: file("key: hidden")},
		"azure.workload.identity/client-id":    {Env: env{"AZURE_FEDERATED_TOKEN_FILE": "token"}},
		"without TLS":                          {CloudMetadata: true, Endpoint: "http://acme.test"},
		"without a SAS":                        {Endpoint: "https://acme.test?" + sas},
		"the container's name":                 {Endpoint: "https://acme.test/test"},

		"https://acme.blob.cn.test, the": {SecretKeyFile: file("https://acme.blob.cn.test/acme?" + sas)},
		"https://acme.blob.us.test, the": {SecretKeyFile: file("https://acme.dfs.us.test/?" + sas)},
		"http://localhost:1/acme, the":   {SecretKeyFile: file("http://localhost:1/acme/test?" + sas)},
		"https://link.test, the":         {SecretKeyFile: file("https://acme.test?" + sas), Endpoint: "https://link.test"},

		", AZURE_STORAGE_CONNECTION_STRING": {Env: env{"AZURE_STORAGE_ACCOUNT": "other",
			"AZURE_STORAGE_CONNECTION_STRING": "AccountName=acme;AccountKey=a2V5"}},
		"no credentials: put": {Env: env{"AZURE_STORAGE_SAS_TOKEN": "https://other.blob.test/test?" + sas}},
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

func TestExpiryFollowsKeyFile(t *testing.T) {
	const day, sas = 24 * time.Hour, "sv=1&sig=x&"
	config := rest.Config{SecretKeyFile: t.TempDir() + "/key"}

	synctest.Test(t, func(t *testing.T) { // the clock shows 2000-01-01
		source := (&keyFile{account: "acme", config: config}).source()
		for _, step := range []struct {
			name, text   string
			left, notice time.Duration
		}{
			{"without a start", sas + "se=2000-01-02", day, 7 * day},
			{"renewed for two days", sas + "se=2000-01-03", 2 * day, 4 * time.Hour},
			{"a half-written file", "sv=", 2 * day, 4 * time.Hour},
			{"for another cloud", "https://acme.blob.cn.test?" + sas + "se=2001-01-01", 2 * day, 4 * time.Hour},
			{"renewed for a month", sas + "se=2000-01-31", 30 * day, 7 * day},
			{"with a start", sas + "st=1999-12-21&se=2000-01-02", day, day},
			{"without a zone", sas + "st=1999-12-21T01:00&se=2000-01-02T01:00:00", 25 * time.Hour, day},
			{"its key ends first", sas + "se=2001-01-01&ske=2000-01-04", 3 * day, 6 * time.Hour},
		} {
			if err := os.WriteFile(config.SecretKeyFile, []byte(step.text), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := source.Expiry(); time.Until(got.At) != step.left || got.Notice != step.notice {
				t.Errorf("%s: got %v, want %v left and a notice of %v", step.name, got, step.left, step.notice)
			}
		}
	})
}
