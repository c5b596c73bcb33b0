package web

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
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
	if !strings.Contains(text, "of 21") || strings.Count(text, "team/m20 v1.2.3") != 2 || strings.Contains(text, "team/m0 ") {
		t.Errorf("a reader sees %s", text)
	}
	if strings.Contains(before, "ancient") || strings.Count(text, "It sends invoices.") != privateRows {
		t.Errorf("an old release is recent, or synopses are missing:\n%s\n%s", before, text)
	}
	if text := parsed(t, ask(p, "/?all=1", as("reader"))).text; !strings.Contains(text, "team/m0 ") {
		t.Errorf("the list of all modules is %s", text)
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
