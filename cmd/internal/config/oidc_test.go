package config

import (
	"fmt"
	"strings"
	"testing"
)

// Each wrong part of the setting is an error that names its line.
func TestOIDCSetting(t *testing.T) {
	const right = "oidc:\n  - issuer: https://ci.example.com\n    audience: a\n    rules:\n      - claims: {sub: [me, you], ref: x}\n        read: [github.com/acme]\n"
	c, err := load(t, nil, nil, right)
	if err != nil || len(c.OIDC) != 1 || len(c.OIDC[0].Rules[0].Claims["sub"]) != 2 || c.OIDC[0].Rules[0].Read[0] != "github.com/acme" {
		t.Fatalf("%+v, %v", c.OIDC, err)
	}
	for _, wrong := range []struct{ old, new, want string }{
		{"sub: [me, you], ", "", ":2: oidc: issuer https://ci.example.com: a rule would let in everybody"},
		{"{sub: [me, you], ref: x}", "{}", "a rule would let in everybody"},
		{"[me, you]", "[me, '*']", "a rule would let in everybody"},
		{"{sub: [me, you], ref: x}", "[a]", ":5: oidc: rules: claims: expected"},
		{"ref: x", "workspaceUuid: {1234}", ":5: oidc: the claim workspaceUuid has no pattern: put a value with braces in quotes"},
		{"ref: x", "a.b: x, a: {b: y}", ":5: oidc: the claim a.b appears twice"},
		{"ci.example.com", "gitlab.com\n    own: true", "gives tokens to strangers too"},
		{"    audience: a\n", "", "an audience is needed"},
		{"https://", "http://", "want its URL"},
		{"github.com/acme", "Example.com/A B", ":6: oidc: read:"},
		{"issuer:", "issuers:", ":2: oidc: unknown key"},
		{"oidc:\n  - ", "oidc:\n    ", ":2: oidc: expected a list"},
	} {
		if _, err := load(t, nil, nil, strings.Replace(right, wrong.old, wrong.new, 1)); err == nil || !strings.Contains(err.Error(), wrong.want) {
			t.Errorf("%q in place of %q: %v, want %q", wrong.new, wrong.old, err, wrong.want)
		}
	}
	if _, err := load(t, nil, map[string]string{"MODMIRROR_OIDC": "https://ci.example.com"}, ""); err == nil || !strings.Contains(err.Error(), "configuration file") {
		t.Errorf("as a variable: %v", err)
	}
}

func TestOwnIssuerWithNestedClaim(t *testing.T) {
	c, err := load(t, nil, nil, `oidc: [{issuer: "https://sso.example.com/realms/acme", audience: a, own: true,
  rules: [{claims: {realm_access: {roles: [dev, ops]}}, read: git.example.com}]}]`)
	if err != nil || !c.OIDC[0].Own || len(c.OIDC[0].Rules[0].Claims["realm_access.roles"]) != 2 {
		t.Fatalf("%+v, %v", c.OIDC, err)
	}
}

func TestSignInSetting(t *testing.T) {
	const right = `oidc:
  - {issuer: "https://git.example.com", audience: ci, rules: [{claims: {namespace_path: acme}, read: git.example.com}]}
  - issuer: https://git.example.com
    client-id: 1234
    client-secret-file: /etc/secret
    scopes: email groups
    person-claim: upn
    own: true
    rules:
      - read: Git.example.com/{Groups}/...
      - {claims: {groups: ops}, admin: true}
`
	c, err := load(t, nil, nil, right)
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(c.OIDC[1].Client, c.OIDC[1].Rules[0].Read, c.OIDC[1].Rules[1].Admin)
	if want := "{1234 /etc/secret [email groups] upn} [git.example.com/{Groups}] true"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for _, wrong := range []struct{ old, new, want string }{
		{"    client-id: 1234\n", "", "need a client-id"},
		{"audience: ci", "client-id: other", "it is listed twice"},
		{"claims: {groups: ops}, ", "", "every account an admin"},
		{"Git.example.com/{Groups}", "a.{hd}", "can only follow the host"},
		{"{Groups}", "{Groups", ":10: oidc: read:"},
		{"    own: true\n", "", "would let in everybody"},
		{"issuer: https", "issuer: http", "want its URL"},
	} {
		if _, err := load(t, nil, nil, strings.Replace(right, wrong.old, wrong.new, 1)); err == nil || !strings.Contains(err.Error(), wrong.want) {
			t.Errorf("%q in place of %q: %v, want %q", wrong.new, wrong.old, err, wrong.want)
		}
	}
}
