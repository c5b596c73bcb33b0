package web

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/stored"
	"modmirror/mirror/web/stored/storedtest"
)

func as(login string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+login) }
}

// The lists and counts of the front page include only modules that the reader may download, as soon
// as they are stored.
func TestFrontPage(t *testing.T) {
	t.Parallel()
	f := newFake()
	p := newPage(t, f, func(c *Config) { c.Entries = entriesOf(t, storedtest.Private) })
	p.now = func() time.Time { return day }
	f.store("example.com/ancient@v1.0.0").Age = recentFor
	f.store(storedtest.Private + "team/gone@v1.0.0").Refusal = &artifact.RemovedError{}
	f.store("example.com/open@v1.0.0")
	f.store("example.com/denied@v1.0.0").Refusal = &artifact.PolicyError{}
	f.store("example.com/open@v0.1.0") // an old version is no release
	before := parsed(t, ask(p, "/", as("other"))).text
	for i := range privateRows + 1 {
		f.store(fmt.Sprintf("%steam/m%d@v1.2.3", storedtest.Private, i))
	}
	if after := parsed(t, ask(p, "/", as("other"))).text; after != before {
		t.Errorf("private modules change the page of a reader without the right:\n%s\n%s", before, after)
	}
	for _, want := range []string{"example.com/open v1.0.0", "modmirror login http://example.com", "Sign in", "All 3 nodes"} {
		if !strings.Contains(before, want) || strings.Contains(before, "denied") {
			t.Errorf("want %q and no refused version in %s", want, before)
		}
	}
	text := parsed(t, ask(p, "/", as("reader"))).text
	if !strings.Contains(text, "of 21") || strings.Count(text, "team/m20 v1.2.3") != 3 || strings.Contains(text, "team/m0 ") {
		t.Errorf("a reader sees %s", text)
	}
	_, releases, _ := strings.Cut(before, "Recent releases")
	if strings.Contains(releases, "ancient") || strings.Count(text, "It sends invoices.") != privateRows {
		t.Errorf("an old release is recent, or synopses are missing:\n%s\n%s", before, text)
	}
	if text := parsed(t, ask(p, "/?all=1", as("reader"))).text; !strings.Contains(text, "team/m0 ") {
		t.Errorf("the list of all modules is %s", text)
	}
}

func TestFrontPageShowsStoredAndUsedModules(t *testing.T) {
	t.Parallel()
	const secret = storedtest.Private + "secret"
	f := newFake()
	uses := map[string]stored.Use{"a.org/a": {Downloads: 2}, "a.org/b": {Downloads: 5}, secret: {Downloads: 90}}
	p := newPage(t, f, func(c *Config) {
		c.Uses = func(context.Context) (map[string]stored.Use, bool) { return uses, false }
	})

	// The second change of a.org/b stores no new zip. Each zip has three bytes.
	for _, v := range []string{"a.org/a@v1.1.0", "a.org/b@v1.0.0", "a.org/a@v1.0.0", "a.org/b@v1.0.0", secret + "@v1.0.0"} {
		f.store(v).Age = 10 * recentFor
	}
	f.store("a.org/gone@v1.0.0").Refusal = &artifact.RemovedError{}

	for login, wants := range map[string][]string{
		"other": {"2 modules · 3 versions · 9 B · 7 downloads", "Recently stored a.org/a v1.0.0",
			"Show more a.org/b v1.0.0 5 downloads a.org/a v1.1.0 2 downloads"},
		"reader": {"3 modules · 4 versions · 12 B · 97 downloads", "Recently stored " + secret, "Show more " + secret},
	} {
		page := parsed(t, ask(p, "/", as(login)))
		for _, want := range wants {
			if !strings.Contains(page.text, want) {
				t.Errorf("%s sees %q, want %q in it", login, page.text, want)
			}
		}
		if fields := page.all("input", "name"); len(fields) != 1 {
			t.Errorf("the page has the fields %q, want one for the search", fields)
		}
	}
}

// Only browsers are redirected from an import path to its page. Routes of the GOPROXY protocol are
// never redirected.
func TestLeadToDocs(t *testing.T) {
	t.Parallel()
	h := RedirectToDocs(http.NotFoundHandler())
	for path, want := range map[string]string{
		"/example.com/M/sub": "/pkg/example.com/M/sub", "/example.com/m@v1.0.0/sub": "/pkg/example.com/m/sub@v1.0.0",
		"/example.com/m/@v/list": "", "/example.com/m/@latest": "", "/example.com/m?go-get=1": "", "/nothing": "",
		"/example.com/m@main/sub/?tab=imports": "/pkg/example.com/m/sub@main?tab=imports", "/mod/example.com/m": "/pkg/example.com/m",
		"/pkg.go.dev/net/http": "/pkg/net/http", "/about": "/manual/developers",

		// Only the name of a standard package leaves the site.
		"/fmt": "https://pkg.go.dev/fmt", "/net/http/?q=secret": "https://pkg.go.dev/net/http",
		"/database/billing": "/pkg/database/billing", "/fmt@secret": "/pkg/fmt@secret", "/cmd/secret": "/pkg/cmd/secret",
		"/go/corp.example.com/secret": "",
	} {
		if got := ask(h, path).Header().Get("Location"); got != want {
			t.Errorf("%s leads to %q, want %q", path, got, want)
		}
		w := httptest.NewRecorder()
		if h.ServeHTTP(w, httptest.NewRequest("GET", path, nil)); w.Code != http.StatusNotFound {
			t.Errorf("%s for the go command: status %d", path, w.Code)
		}
	}
}
