package chart

import (
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

func TestBucketOfAnotherCloudHasOneKeyFile(t *testing.T) {
	for address, file := range map[string]string{"gs://acme/prod": "key.json", "azblob://acme/mirror": "AZURE_STORAGE_KEY"} {
		o := render(t, "bucket: {credentialsSecret: keys, url: '"+address+"'}", nil)
		config := string(get[core.Secret](t, o, "modmirror-config").Data["modmirror.yaml"])
		if !strings.Contains(config, "bucket-secret-key-file: /bucket/"+file) || strings.Contains(config, "access-key") {
			t.Errorf("%s: want only the key file %s in:\n%s", address, file, config)
		}
	}
}
