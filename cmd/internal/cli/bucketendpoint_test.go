package cli

import (
	"strings"
	"testing"
)

func TestConfigCheckRefusesEndpointWithoutCredentials(t *testing.T) {
	for _, address := range []string{"s3://box", "gs://box", "azblob://acme/box"} {
		line := "config check --offline --bucket-secret-key-file absent --bucket " + address +
			" --bucket-endpoint https://localhost:1"
		wantOutput(t, strings.Fields(line), 0, "the settings are valid")
		wantOutput(t, strings.Fields(line+"/box"), 2, "the endpoint must be")
	}
}
