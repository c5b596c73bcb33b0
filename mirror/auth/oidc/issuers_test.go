package oidc

import (
	"encoding/json"
	"strings"
	"testing"
)

// The usual rules of real issuers are accepted, and rules that let in strangers are not.
func TestRulesOfRealIssuers(t *testing.T) {
	const (
		github    = "https://token.actions.githubusercontent.com"
		buildkite = "https://agent.buildkite.com"
		bitbucket = "https://api.bitbucket.org/2.0/workspaces/acme/pipelines-config/identity/oidc"
		entra     = "https://login.microsoftonline.com/"
		other     = "https://sso.example.com"
		noOwner   = "would let in everybody"
		shared    = "gives tokens to strangers too"
	)
	for _, c := range []struct {
		issuer         string
		own            bool
		claim, pattern string
		want           string // in the error
	}{
		{other, false, "sub", "system:serviceaccount:ci:*", ""},
		{other, false, "sub", "system:serviceaccount:ci*", noOwner},
		{other, false, "sub", "system:serviceaccount:*:builder", "add `own: true`"},
		{other, true, "sub", "system:serviceaccount:*:builder", ""},
		{other, false, "kubernetes.io.namespace", "ci", ""},
		{other, false, "realm_access.roles", "dev", "add `own: true`"},
		{other, true, "realm_access.roles", "dev", ""},
		{other, true, "sub", "[a", "not a pattern"},
		{other, false, "workspaceUuid", "{1111}", ""},
		{other, false, "sub", "{1111}:*", ""},
		{other, false, "sub", "{*}:*", noOwner},
		{bitbucket, false, "branchName", "main", ""},
		{"https://oidc.circleci.com/org/1111", false, "oidc.circleci.com/vcs-ref", "refs/heads/main", ""},
		{"https://oidc.circleci.com", true, "sub", "*", shared},
		{entra + "1111/v2.0", false, "tid", "1111", ""},
		{entra + "1111/v2.0", true, "roles", "Modules.Read", ""},
		{entra + "common/v2.0", true, "roles", "Modules.Read", shared},
		{entra + personalAccounts + "/v2.0", false, "tid", personalAccounts, noOwner},
		{buildkite, false, "sub", "organization:acme:pipeline:*", ""},
		{buildkite, false, "sub", "organization:*:pipeline:shop:*", noOwner},
		{buildkite, false, "sub", "organization:acme*", noOwner},
		{buildkite, false, "pipeline_slug", "shop", noOwner},
		{github, false, "sub", "repo:acme/*", ""},
		{github, false, "sub", "repo:acme@123/*", ""},
		{github, false, "sub", "repo:acme@*/*", ""},
		{github, false, "sub", "repo:*", noOwner},
		{github, false, "sub", "repo:acme*", noOwner},
		{github, false, "sub", "environment:prod:*", noOwner},
		{github, true, "ref", "refs/heads/main", shared},
		{github + "/acme", true, "ref", "refs/heads/main", ""},
		{"https://GitLab.com:443/", true, "ref", "main", shared},
	} {
		rule := Rule{Claims: map[string][]string{c.claim: {c.pattern}}, Read: []string{"git.example.com"}}
		err := Check([]Issuer{{URL: c.issuer, Audience: "mirror", Own: c.own, Rules: []Rule{rule}}})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
		if err != nil && c.issuer == github && strings.Contains(err.Error(), "own: true") {
			t.Errorf("%+v: the advice lets in strangers: %v", c, err)
		}
	}
}

func TestClaimsOfRealIssuers(t *testing.T) {
	const mainBranch = `{"sub":"repo:acme/shop:ref:refs/heads/main"}`
	const withIDs = `{"sub":"repo:acme@1/shop@2:ref:refs/heads/main"}`
	for _, c := range []struct {
		claims, claim, pattern string
		want                   bool
	}{
		{mainBranch, "sub", "repo:acme/*", true},
		{mainBranch, "sub", "repo:acme/shop:*", true},
		{mainBranch, "sub", "repo:acme/*:*", true},
		{mainBranch, "sub", "repo:acme/shop:ref:*", true},
		{mainBranch, "sub", "repo:acme/shop", false},
		{mainBranch, "sub", "repo:acme/sho:*", false},
		{mainBranch, "sub", "repo:acme/shop:environment:*", false},
		{`{"sub":"repo:acme-2/shop:ref:refs/heads/main"}`, "sub", "repo:acme/*", false},
		{`{"sub":"repo:evil/x:environment:repo:acme/shop:x"}`, "sub", "repo:acme/*", false},
		{`{"sub":"repo:acme/shop:ref:refs/heads/release-1/x"}`, "sub", "repo:acme/shop:ref:refs/heads/release-*", false},
		{withIDs, "sub", "repo:acme@1/*", true},
		{withIDs, "sub", "repo:acme@*/*", true},
		{withIDs, "sub", "repo:acme/*", false},
		{`{"sub":"project_path:acme/shop:ref_type:branch:ref:fix/x"}`, "sub", "project_path:acme/*", true},
		{`{"sub":"project_path:acme/team/shop:ref_type:branch:ref:main"}`, "sub", "project_path:acme/*", false},
		{`{"sub":"organization:acme:pipeline:shop:ref:refs/heads/main:commit:1"}`, "sub", "organization:acme:pipeline:*", true},
		{`{"sub":"system:serviceaccount:ci:builder"}`, "sub", "system:serviceaccount:ci:*", true},
		{`{"sub":"system:serviceaccount:ci-2:builder"}`, "sub", "system:serviceaccount:ci:*", false},
		{`{"sub":"{1111}:{2222}"}`, "sub", "{1111}:*", true},
		{`{"ref":"a:b/c"}`, "ref", "a:*", false},
		{`{"realm_access":{"roles":["x","dev"]}}`, "realm_access.roles", "dev", true},
		{`{"realm_access":{"roles":["x"]},"roles":["dev"]}`, "realm_access.roles", "dev", false},
		{`{"kubernetes.io":{"serviceaccount":{"name":"builder"}}}`, "kubernetes.io.serviceaccount.name", "builder", true},
		{`{"a.b":"outer","a":{"b":"inner"}}`, "a.b", "inner", false},
		{`{"a":"text"}`, "a.", "*", false},
		{`{"email":"a@example.com","email_verified":"true"}`, "email", "*@example.com", true},
		{`{"email":"a@example.com","email_verified":"false"}`, "email", "*@example.com", false},
	} {
		var claims map[string]any
		if err := json.Unmarshal([]byte(c.claims), &claims); err != nil {
			t.Fatal(err)
		}
		r := Rule{Claims: map[string][]string{c.claim: {c.pattern}}}
		if got := r.matches(claims); got != c.want {
			t.Errorf("%s: %q matches %s = %v, want %v", c.claim, c.pattern, c.claims, got, c.want)
		}
	}
}

func TestRefusalExplainsSubjectWithIDs(t *testing.T) {
	f := newIssuer(t)
	token := f.token(map[string]any{"sub": "repo:shop@12/a@34:pull_request", "repository_owner": "shop"})
	_, err := f.verifier(t.TempDir()).Verify(t.Context(), token)
	if err == nil || !strings.Contains(err.Error(), "must begin with repo:shop@12/") {
		t.Errorf("Verify = %v, want the start of the pattern", err)
	}
}
