package oidc

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestScopesFollowTheRules(t *testing.T) {
	t.Parallel()
	const offered = `{"scopes_supported": ["openid", "email", "groups", "roles"]}`
	auto := []string{"auto"}

	for name, tt := range map[string]struct {
		path, doc string
		scopes    []string
		want      string
	}{
		"default":           {"", offered, nil, "openid email profile"},
		"offered":           {"", offered, auto, "openid email profile groups"},
		"not offered":       {"", `{"scopes_supported": ["openid"]}`, auto, "openid email profile"},
		"no list":           {"", `{}`, auto, "openid email profile"},
		"Keycloak":          {"/realms/acme", offered, auto, "openid email profile"},
		"operator's choice": {"", offered, []string{"teams"}, "openid email teams"},
	} {
		var doc discovery
		if err := json.Unmarshal([]byte(tt.doc), &doc); err != nil {
			t.Fatal(err)
		}

		p, _ := newTestProvider(t, "https://sso.example.com"+tt.path, Client{ID: "mirror", Scopes: tt.scopes})
		if got := strings.Join(p.oauthConfig(doc, Attempt{}).Scopes, " "); got != tt.want {
			t.Errorf("%s: the scopes are %q, want %q", name, got, tt.want)
		}
	}
}
