package azure

import (
	"fmt"
	"os"
	"strings"
	"testing"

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
		"windows.net, the file":                {SecretKeyFile: file("\ufeff\"https://acme.test/test?" + sas + "\"\r\n")},
		"not for the account acme":             {SecretKeyFile: file("BlobEndpoint=https://b.blob.test;SharedAccessSignature=" + sas)},
		"must have an account key":             {SecretKeyFile: file("key: hidden")},
		"azure.workload.identity/client-id":    {Env: env{"AZURE_FEDERATED_TOKEN_FILE": "token"}},
		"without TLS":                          {CloudMetadata: true, Endpoint: "http://acme.test"},
		"without a SAS":                        {Endpoint: "https://acme.test?" + sas},
		"the container's name":                 {Endpoint: "https://acme.test/test"},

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
