package pages

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
	"modmirror/mirror/web/stored/storedtest"
)

// overviewSite is the pages of a fake, below the path prefix /go.
type overviewSite struct {
	*storedtest.Fake
	t       *testing.T
	handler http.Handler
	login   string
}

func newOverviewSite(t *testing.T) *overviewSite {
	t.Parallel()
	f := storedtest.New()
	copies := func(_ context.Context, mvs []module.Version) ([]Copies, error) {
		c := Copies{storedtest.Released, []Holder{{"n1", "eu", true, true, false}, {"n2", "us", false, true, false}}}
		return slices.Repeat([]Copies{c}, len(mvs)), nil
	}
	return &overviewSite{Fake: f, t: t, handler: NewOverview(OverviewConfig{layout.New(layout.Config{}), f.Modules(), copies})}
}

func (s *overviewSite) ask(method, path, form string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, "/modules/"+path, strings.NewReader(form)), httptest.NewRecorder()
	r.Header = http.Header{"Accept": {"text/html"}, "X-Forwarded-Prefix": {"/go"}, "Content-Type": {"application/x-www-form-urlencoded"}}
	if s.login != "" {
		r.Header.Set("Authorization", "Bearer "+s.login)
	}
	s.handler.ServeHTTP(w, r)
	return w
}

// wants checks that a page is well-formed and has all texts, but none of those that start with "!".
func (s *overviewSite) wants(path string, status int, texts ...string) {
	s.t.Helper()
	w := s.ask("GET", path, "")
	body := w.Body.String()
	if w.Code != status {
		s.t.Fatalf("%s: status %d, want %d\n%s", path, w.Code, status, body)
	}
	for dec, err := xml.NewDecoder(w.Body), error(nil); err != io.EOF; _, err = dec.Token() {
		if err != nil {
			s.t.Fatalf("%s: %v\n%s", path, err, body)
		}
	}
	for _, text := range texts {
		if word, absent := strings.CutPrefix(text, "!"); strings.Contains(body, word) == absent {
			s.t.Errorf("%s: want %q in\n%s", path, text, body)
		}
	}
}

func TestOverview(t *testing.T) {
	s := newOverviewSite(t)
	s.Add("example.com/M@v1.2.0", map[string]string{
		"go.mod":    "module example.com/M\ngo 1.22\nrequire example.com/dep v1.0.0 // <b>\n",
		"Readme.MD": "# Title\n[a](sub/a.go#L2) [dir](./sub/) [out](../other) ![logo](/logo.png) ![vector](a.svg)",
		"LICENSE":   "Permission <is> granted", "license.go": "package m", "logo.png": "<script>", "a.svg": "<svg/>",
		"sub/a.go": "// Package sub does things.\npackage sub\n",
	})
	const at = "example.com/M@v1.2.0"
	for _, path := range []string{"example.com/M", "example.com/!m", at, "example.com/M@latest"} {
		s.wants(path, 200, `<h2 id="readme-title">`, `href="/go/src/`+at+`/sub/a.go#L2"`, `href="/go/src/`+at+`/sub"`, "<a>out</a>",
			`src="/go/modules/`+at+`/logo.png"`, `src="/go/modules/`+at+`/a.svg"`, `href="/go/modules/example.com/dep@v1.0.0"`,
			"Permission &lt;is&gt; granted", "!>license.go<", `href="/go/pkg/example.com/M/sub@v1.2.0"`, "Package sub does things.",
			"2026-11-26", "Verified against", "h1:zipv1.2.0", `href="/go/prove/example.com/!m@v1.2.0"`)
	}
	s.wants(at, 200, "go get "+at)
	s.wants("example.com/M", 200, "go get example.com/M@latest")
	s.wants("example.com/M?tab=versions", 200, "1 version stored", "n1", "not yet", "Committed")
	if h := s.ask("GET", at+"/logo.png", "").Header(); h.Get("Content-Type") != "image/png" || h.Get("X-Content-Type-Options") != "nosniff" {
		t.Errorf("the image has the headers %v", h)
	}
	if w := s.ask("GET", at+"/a.svg", ""); w.Code != http.StatusSeeOther {
		t.Errorf("an SVG file: %d %v", w.Code, w.Header())
	}
	s.wants("example.com/M/sub", 404, `href="/go/pkg/example.com/M/sub"`)
	s.wants("example.com/M@v2.0.0", 404)
	s.wants("example.com/M@master", 404, `value="master"`)
}

// Page and JSON tell the truth about each version. Only a flawless one looks approved, and the
// files of a refused one stay closed, also if they were shown before.
func TestStates(t *testing.T) {
	s := newOverviewSite(t)
	until := time.Date(2027, 1, 2, 3, 4, 0, 0, time.UTC)
	flaw := func(a advisory.Advisory, fixed string) []stored.Advisory {
		return []stored.Advisory{{Advisory: a, Fixed: fixed}}
	}
	for i, c := range []struct {
		state   string
		refusal error
		flaws   []stored.Advisory
		texts   []string
	}{
		{"verified", nil, nil, []string{"pill ok", ".zip"}},
		{"verified", nil, flaw(advisory.Advisory{ID: "GO-1"}, "v1.9.0"), []string{"vulnerable", "GO-1", `@v1.9.0">v1.9.0`}},
		{"verified", nil, flaw(advisory.Advisory{ID: "MAL-1", Malicious: true}, ""), []string{"malicious", "no fixed version"}},
		{"refused", &artifact.PolicyError{Rule: "deny m", Reason: "its licence"}, nil, []string{"deny m", "its licence", "/go/refused/"}},
		{"held", &artifact.PolicyError{Rule: "hold", Until: until}, nil, []string{"In cooldown until 2027-01-02 03:04 UTC"}},
		{"blocked", &artifact.PolicyError{Rule: policy.BlockRule}, nil, []string{"Blocked as malware"}},
		{"removed", &artifact.RemovedError{Removal: artifact.Removal{Time: until, By: "root", Reason: "a leak"}}, nil, []string{"2027-01-02", "a leak", "!root@", "!Committed"}},
	} {
		at := fmt.Sprintf("example.com/m%d@v1.0.0", i)
		v := s.Add(at, map[string]string{"README.md": "words of the zip"})
		s.wants(at, 200, "words of the zip")
		v.Refusal, v.Advisories = c.refusal, c.flaws
		if i > 0 {
			c.texts = append(c.texts, "!pill ok", "!Verified against")
		}
		if c.refusal != nil {
			c.texts = append(c.texts, "!✓", "!.zip", "!words of the zip", "!go get", "!Fetch v")
		}
		s.wants(at, 200, c.texts...)
		s.wants(at+"?tab=versions", 200, c.texts...)
		var got statusJSON
		if err := json.Unmarshal(s.ask("GET", at+"?format=json", "").Body.Bytes(), &got); err != nil || got.State != c.state ||
			(got.Refusal != nil) != (c.refusal != nil) || len(got.Advisories) != len(c.flaws) {
			t.Errorf("%s as JSON: %+v, %v", c.state, got, err)
		}
	}
}

// The newest go.mod deprecates and retracts, even if its zip is not stored. The page names the
// version that the go command would choose, and shows the newest allowed zip.
func TestLatest(t *testing.T) {
	s := newOverviewSite(t)
	for _, v := range []string{"v1.0.0", "v1.1.0", "v1.3.0-rc.1", "v2.0.0+incompatible"} {
		s.Add("example.com/m@"+v, nil)
	}
	s.Add("example.com/m@v1.0.1", nil).Refusal = &artifact.PolicyError{}
	s.Add("example.com/m@v1.2.0", map[string]string{
		"go.mod": "// Deprecated: use n.\nmodule example.com/m\nretract [v1.1.0, v1.1.9] // it loses data\n"}).Zip = nil
	s.wants("example.com/m", 200, "go get example.com/m@latest", "This page shows v1.0.0", "use n.", "!it loses data")
	s.wants("example.com/m@v1.1.0", 200, "it loses data", "Newest known: v1.2.0", "go get example.com/m@latest")
	s.wants("example.com/m@v1.0.0", 200, "go get example.com/m@v1.0.0")
	s.wants("example.com/m@v1.2.0", 200, "go.mod only", "Fetch v1.2.0")
}

// Git omits the +incompatible versions once a module has a go.mod, although their tags remain.
func TestUnlistedVersionIsNotCalledDeleted(t *testing.T) {
	s := newOverviewSite(t)
	s.Add("example.com/m@v1.1.0", nil)
	s.Add("example.com/m@v2.0.0+incompatible", nil).Withdrawn = true

	s.wants("example.com/m@v2.0.0+incompatible", 200, "unlisted<", "no longer lists it", "!deleted")
	s.wants("example.com/m@v2.0.0+incompatible?format=json", 200, `"unlisted": true`, "!Deleted")
}

// A reader without the right gets the same answer whether or not the module exists.
func TestRights(t *testing.T) {
	s := newOverviewSite(t)
	const path = storedtest.Private + "secret"
	s.Add(path+"@v1.0.0", map[string]string{"README": "payroll", "a.png": "x"})
	s.login = "reader"
	s.wants(path, 200, "payroll")
	for login, status := range map[string]int{"": 401, "other": 403} {
		s.login = login
		for _, rest := range []string{"", "@v1.0.0", "?format=json", "?tab=versions", "@v1.0.0/a.png"} {
			for _, method := range []string{"GET", "POST"} {
				a, b := s.ask(method, path+rest, ""), s.ask(method, storedtest.Private+"absent"+rest, "")
				if a.Code != status || b.Code != status || a.Body.Len() != b.Body.Len() {
					t.Errorf("%s %s by %q: %d and %d\n%s\n%s", method, rest, login, a.Code, b.Code, a.Body, b.Body)
				}
			}
		}
	}
}

// Only an admin reads a refused zip, with one row in the audit. A removed zip stays closed.
func TestRefusedZip(t *testing.T) {
	s := newOverviewSite(t)
	files := map[string]string{"a.png": "a", "b.png": "b"}
	s.Add("example.com/m@v1.0.0", files).Refusal = &artifact.PolicyError{}
	s.Add("example.com/m@v1.1.0", files).Refusal = &artifact.RemovedError{}
	s.login = "reader"
	s.wants("example.com/m@v1.0.0/a.png", 403)
	if n := s.Reviews.Load(); n > 0 {
		t.Errorf("a reader has made the mirror open a refused zip %d times", n)
	}

	s.login = "admin"
	s.wants("example.com/m@v1.1.0/a.png", 403)
	s.wants("example.com/m@v1.0.0", 200)
	if rows := s.Audit(); len(rows) > 0 {
		t.Errorf("before any file was read, the audit has %q", rows)
	}
	s.wants("example.com/m@v1.0.0/a.png", 200)
	s.wants("example.com/m@v1.0.0/b.png", 200)
	if rows := s.Audit(); !slices.Equal(rows, []string{"admin: view refused source: example.com/m@v1.0.0"}) {
		t.Errorf("the audit has %q", rows)
	}
}

// A page fetches nothing by itself. Its form does.
func TestFetch(t *testing.T) {
	s := newOverviewSite(t)
	s.Add("example.com/m@v1.0.0", nil).Upstream = true
	s.Add("example.com/m@v1.1.0", nil).Upstream = true
	s.wants("example.com/m", 404, `action="/go/modules/example.com/m"`)
	s.wants("example.com/m@v1.0.0", 404, "not stored", `action="/go/modules/example.com/m@v1.0.0"`)
	if w := s.ask("POST", "example.com/m", "version="); w.Header().Get("Location") != "/go/modules/example.com/m@v1.1.0" {
		t.Errorf("fetch the latest: %d %v", w.Code, w.Header())
	}
	s.wants("example.com/m?tab=versions", 200, "1 version stored, of 2 known", "Fetch v1.0.0")
	for form, status := range map[string]int{"version=v1.0.0": 303, "version=v1.9.0": 404, "version=a/../b": 400} {
		if w := s.ask("POST", "example.com/m", form); w.Code != status {
			t.Errorf("%s: status %d, want %d", form, w.Code, status)
		}
	}
	s.wants("example.com/m@v1.0.0", 200, "Verified against")
}

// The pages of a long list have each version once, newest first.
func TestManyVersions(t *testing.T) {
	s := newOverviewSite(t)
	var want, got []string
	for i := range versionsPerPage + 7 {
		want = slices.Insert(want, 0, fmt.Sprintf("v1.%d.0", i))
		s.Add("example.com/m@"+want[0], nil)
	}
	for page, from := 0, ""; page == 0 || from != "" && page < 3; page++ {
		var l listJSON
		if err := json.Unmarshal(s.ask("GET", "example.com/m?format=json&from="+from, "").Body.Bytes(), &l); err != nil {
			t.Fatal(err)
		}
		for _, v := range l.Versions {
			got = append(got, v.Version)
		}
		from = l.Next
	}
	if !slices.Equal(got, want) {
		t.Errorf("the pages have %q", got)
	}
	s.wants("example.com/m?tab=versions", 200, "from=v1.6.0")
	s.wants("example.com/m?from=rubbish", 200, "v1.0.0")
}

// selectPage gives the same page as a full sort would. It stops when its context ends.
func TestSelectPage(t *testing.T) {
	t.Parallel()
	const size = 20
	r := rand.New(rand.NewPCG(1, 2))
	version := func() string {
		return fmt.Sprintf("v%d.%d.%d%s", r.IntN(2), r.IntN(4), r.IntN(4), []string{"", "-rc.1", "+incompatible"}[r.IntN(3)])
	}
	for range 1000 {
		set := map[string]bool{version(): true}
		for range r.IntN(60) {
			set[version()] = true
		}
		sorted := slices.SortedFunc(maps.Keys(set), func(a, b string) int { return stored.Compare(b, a) })
		from, first := []string{version(), ""}[r.IntN(2)], 0
		for first < len(sorted)-1 && from != "" && stored.Compare(sorted[first], from) > 0 {
			first++
		}
		want, next := sorted[first:min(first+size, len(sorted))], ""
		if first+size < len(sorted) {
			next = sorted[first+size]
		}
		var d versionList
		all := slices.Collect(maps.Keys(set))
		if got, err := d.selectPage(t.Context(), all, from, size); err != nil || !slices.Equal(got, want) || d.From != first+1 || d.Next != next {
			t.Fatalf("from %q of %q: %q from %d, then %q, %v; want %q from %d, then %q", from, sorted, got, d.From, d.Next, err, want, first+1, next)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := new(versionList).selectPage(ctx, []string{"v1.0.0"}, "", size); !errors.Is(err, context.Canceled) {
		t.Errorf("after the client has left: %v", err)
	}
}

func TestPackagesAreBoundedInBytes(t *testing.T) {
	s := newOverviewSite(t)
	files := map[string]string{}
	for i := range 300 {
		files[fmt.Sprint(i, strings.Repeat("x", 4000), "/a.go")] = "package a"
	}
	s.Add("example.com/m@v1.0.0", files)
	if body := s.ask("GET", "example.com/m", "").Body.String(); len(body) > 1<<20 || !strings.Contains(body, "more packages") {
		t.Errorf("the page has %d bytes, or does not say that it leaves packages out", len(body))
	}
}

// Links and images of a README work in the forms that work on a git host.
func TestReadmeLinks(t *testing.T) {
	s := newOverviewSite(t)
	const at = "example.com/M/v2@v2.0.0"
	s.Add(at, map[string]string{"docs/a b.png": "", "docs/c.png": "", "LICENSE": "", "d.png": "",
		"docs/README.md": `![a](a%20b.png) <img src="./c.png?raw=true"> ![d](../d.png#gh-dark-mode-only) [l](../LICENSE) [up](../../go.mod)`})
	s.wants(at, 200, `src="/go/modules/`+at+`/docs/a%20b.png"`, `src="/go/modules/`+at+`/docs/c.png"`,
		`src="/go/modules/`+at+`/d.png"`, `href="/go/src/`+at+`/LICENSE">l<`, "<a>up</a>")
}

func TestOverviewNamesNewerListedVersion(t *testing.T) {
	s := newOverviewSite(t)
	s.Add("example.com/m@v1.9.1", map[string]string{"go.mod": "module example.com/m\nretract v1.12.0\n"})
	for _, version := range []string{"v1.8.0", "v1.11.0-rc.1", "v1.12.0", "v3.0.0+incompatible"} {
		s.Add("example.com/m@"+version, nil).Upstream = true
	}
	s.wants("example.com/m", http.StatusOK, "!newer version")

	const notice = `newer version: <a href="/go/modules/example.com/m@`
	denied := s.Add("example.com/m@v1.10.3", nil)
	denied.Upstream, denied.Refusal = true, &artifact.PolicyError{Rule: "deny"}
	s.wants("example.com/m", http.StatusOK, notice+"v1.10.3", "refused")

	s.Add("example.com/m@v1.10.2", nil).Upstream = true
	s.wants("example.com/m", http.StatusOK, notice+"v1.10.2", "not stored")
}

func TestMissingModuleNamesOtherMajorVersion(t *testing.T) {
	s := newOverviewSite(t)
	for _, version := range []string{"a.org/chi/v5@v5.0.0", "a.org/old@v1.0.0", "gopkg.in/yaml.v3@v3.0.0"} {
		s.Add(version, nil)
	}

	for missing, want := range map[string]string{
		"a.org/chi": "a.org/chi/v5", "a.org/chi/v6": "a.org/chi/v5",
		"a.org/old/v2": "a.org/old", "gopkg.in/yaml.v2": "gopkg.in/yaml.v3",
	} {
		s.wants(missing, http.StatusNotFound, `is stored: <a href="/go/modules/`+want+`"`)
	}
}
