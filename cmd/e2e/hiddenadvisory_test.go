//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// Each advisory is about a public module and a private fork of it.
func TestHiddenAdvisoryIsHiddenOnEveryRoute(t *testing.T) {
	t.Parallel()
	const secret, fork = "login bypass in the fork", harness.CompanyHost + "/shop"
	o := newBranchOffice(t, harness.CompanyHost)
	reader := harness.CompanyLogin(o.centre, o.AddReadToken("shop", fork))
	stranger := harness.CompanyLogin(o.centre, o.AddReadToken("hr", harness.CompanyHost+"/hr"))
	flawed, malicious := o.AddPublic("flawed"), o.AddPublic("malicious")
	zipOf := func(mv module.Version) string { return "/" + mv.Path + "/@v/" + mv.Version + ".zip" }

	var feed string
	for id, mv := range map[string]module.Version{"ACME-2026-1": flawed, "MAL-2026-1": malicious} {
		o.WantStatus(o.centre, zipOf(mv), http.StatusOK)
		feed += fmt.Sprintf(`{"id":%q,"summary":%q,"affected":[{"package":{"name":%q},"versions":[%q]},`+
			`{"package":{"name":%q},"versions":["1.0.0"]}]}`, id, secret, mv.Path, mv.Version, fork)
	}
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: [{refuse: malicious, advisories: "+o.Write("feed.json", feed)+"}]"))
	o.WaitStatus(o.centre, zipOf(malicious), http.StatusForbidden)
	waitSearchFinds(o.Site, reader, "flawed", flawed.Path)

	for route, readerSees := range map[string]string{
		"/modules/" + flawed.Path:                   secret,
		"/modules/" + flawed.Path + "?tab=versions": secret,
		"/modules/" + flawed.Path + "?format=json":  secret,
		"/modules/" + malicious.Path:                secret,
		"/v1/affected":                              secret,
		"/pkg/" + flawed.Path:                       "vulnerable",
		"/search?q=flawed":                          "vulnerable",
		"/refused/" + malicious.String():            "MAL-2026-1",
		zipOf(malicious):                            "MAL-2026-1",
	} {
		if _, body := o.GetHTML(reader, route); !strings.Contains(body, readerSees) {
			t.Errorf("%s for a reader of the fork lacks %q:\n%s", route, readerSees, body)
		}

		for _, client := range []*harness.Process{o.centre, stranger} {
			_, body := o.GetHTML(client, route)
			if leak := regexp.MustCompile(secret + "|ACME-2026|vulnerable").FindString(body); leak != "" {
				t.Errorf("%s shows %q to a client that may not read the fork", route, leak)
			}
		}
	}

	o.WantResponse(stranger, "/v1/affected?q=ACME-2026-1", http.StatusBadRequest, "no feed of this mirror has")
	if body := o.WantStatus(o.startEdge(), zipOf(malicious), http.StatusForbidden); strings.Contains(body, secret) {
		t.Errorf("the refusal of an edge quotes the advisory: %s", body)
	}
}
