package config

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestUnsafeSettingsForUploadsAreRefused(t *testing.T) {
	const entry, issuer = "[{match: sdk.example.com, uploads: true, ", "[{issuer: 'https://ci.example.com', audience: a, "
	for text, want := range map[string]string{
		entry + "upstream: 'https://a.example.com'}]":                         "one source",
		entry + "old-proxy: 'https://a.example.com'}]":                        "modmirror import",
		entry + "public: true}]":                                              "one source",
		entry + "token-file: /token}]":                                        "--publish",
		issuer + "own: true, rules: [{publish: sdk.example.com}]}]":           "every account publish",
		issuer + "rules: [{claims: {ref: main}, publish: sdk.example.com}]}]": "own",
	} {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
			t.Fatal(err)
		}

		set := new(Private).SetNode
		if strings.HasPrefix(text, issuer) {
			set = new(Issuers).SetNode
		}
		if err := set(doc.Content[0]); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", text, err, want)
		}
	}
}
