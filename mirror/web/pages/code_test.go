package pages

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored/storedtest"
)

type codeSite struct {
	*storedtest.Fake
	t     *testing.T
	pages http.Handler
}

func newCodeSite(t *testing.T) codeSite {
	t.Parallel()
	f := storedtest.New()
	return codeSite{f, t, NewCode(layout.New(layout.Config{}), f.Modules())}
}

// want asks for a page as a reader. A part that starts with "!" must be absent from the answer.
func (s codeSite) want(reader, url string, status int, parts ...string) *httptest.ResponseRecorder {
	s.t.Helper()
	r, w := httptest.NewRequest(http.MethodGet, url, nil), httptest.NewRecorder()
	r.Header.Set("Accept", "text/html")
	if reader != "" {
		r.Header.Set("Authorization", "Bearer "+reader)
	}
	s.pages.ServeHTTP(w, r)
	if w.Code != status {
		s.t.Errorf("%s for %q: status %d, want %d", url, reader, w.Code, status)
	}
	for _, part := range parts {
		if part, absent := strings.CutPrefix(part, "!"); strings.Contains(w.Body.String(), part) == absent {
			s.t.Errorf("%s for %q: has %q: %v", url, reader, part, absent)
		}
	}
	return w
}

func TestDocsShowTheNoticesOfTheAuthor(t *testing.T) {
	s := newCodeSite(t)
	s.Add("a.org/tool@v1.0.0", map[string]string{
		"main.go": "package main",
		"go.mod":  "// Deprecated: use <b>.\nmodule a.org/tool\nretract v1.0.0 // it loses data\n",
	})
	s.want("", "/pkg/a.org/tool", 200, "it loses data", "use &lt;b&gt;.", "!go install")

	s.Add("a.org/tool@v0.9.0", map[string]string{"main.go": "package main"})
	s.want("", "/pkg/a.org/tool@v1.0.0", 200, "it loses data", "go install a.org/tool@latest")
	s.want("", "/pkg/a.org/tool@v0.9.0", 200, "!it loses data", "go install a.org/tool@v0.9.0")
}

func TestLinksFollowTheReader(t *testing.T) {
	s := newCodeSite(t)
	for _, name := range strings.Fields(`corp.example.com/secret@v1.0.0 example.com/exact@v1.0.0 example.com/exact@v1.1.0
		example.com/other@v1.5.0 example.com/denied@v1.1.0`) {
		s.Add(name, map[string]string{"a.go": "package a"})
	}
	s.Add("example.com/denied@v1.0.0", nil).Refusal = &artifact.PolicyError{Rule: "deny"}
	src, mod := "package m\nimport (\"io\"; \"example.com/m/sub\")\n", "module example.com/m\n"
	decls := "var A io.Reader\nvar B sub.T\n"
	for _, path := range strings.Fields("corp.example.com/secret example.com/exact example.com/other example.com/denied example.com/absent") {
		name := path[strings.Index(path, "/")+1:]
		src, mod = src+fmt.Sprintf("import %q\n", path), mod+"require "+path+" v1.0.0\n"
		decls += "var V" + name + " " + name + ".T\n"
	}
	s.Add("example.com/m@v1.2.0", map[string]string{"go.mod": mod, "m.go": src + decls, "sub/s.go": "package sub"})
	s.want("reader", "/pkg/example.com/m", 200, `"https://pkg.go.dev/io#Reader"`, `"/pkg/example.com/m/sub@v1.2.0#T"`,
		`"/pkg/corp.example.com/secret@v1.0.0#T"`, `"/pkg/example.com/exact@v1.0.0#T"`, `"/pkg/example.com/other#T"`,
		`"/pkg/example.com/denied#T"`, "!/pkg/example.com/absent", `"/src/example.com/m@v1.2.0/m.go#L8"`)
	for _, reader := range []string{"", "stranger"} { // the page is cached now
		s.want(reader, "/pkg/example.com/m", 200, "secret.T", "!/pkg/corp.example.com")
	}
}

func TestCachedPagesPassTheGuard(t *testing.T) {
	s := newCodeSite(t)
	v := s.Add("corp.example.com/m@v1.0.0", map[string]string{"a.go": "package m; func Secret()"})
	each := func(reader string, status int, part string) {
		t.Helper()
		for _, url := range []string{"/pkg/%s", "/src/%s/a.go", "/raw/%s/a.go"} {
			s.want(reader, fmt.Sprintf(url, "corp.example.com/m@v1.0.0"), status, part)
		}
	}
	each("reader", 200, "Secret")
	each("", 401, "!Secret")
	each("stranger", 403, "!Secret")
	s.want("stranger", "/pkg/corp.example.com/none", 403)
	v.Refusal = &artifact.PolicyError{Rule: "deny"}
	each("reader", 403, "!Secret")
	each("admin", 200, "Secret")
	if rows := s.Audit(); len(rows) != 1 {
		t.Errorf("the audit has %q, want one row", rows)
	}
	v.Refusal = &artifact.RemovedError{}
	each("admin", 403, "!Secret")
}

func TestFindPackage(t *testing.T) {
	s := newCodeSite(t)
	s.Add("example.com/m@v1.0.0", map[string]string{"a/a.go": "// Outer a.\npackage a", "a/b/b.go": "// Outer b.\npackage b",
		"cmd/x/main.go": "// X runs.\npackage main", "img/a.png": ""})
	s.Add("example.com/m/a@v0.1.0", map[string]string{"a.go": "// Nested a.\npackage a"})
	s.Add("example.com/m/v2@v2.0.0", map[string]string{"a/a.go": "// Second a.\npackage a"})
	s.Add("example.com/bare@v1.0.0", nil).Zip = nil
	s.want("", "/pkg/example.com/m/a", 200, "Nested a.")
	s.want("", "/pkg/example.com/m/a/b", 200, "Outer b.")
	s.want("", "/pkg/example.com/m/a@v1.0.0", 200, "Outer a.", "<td class=\"wrap\">Outer b.")
	s.want("", "/pkg/example.com/m@v1.0.0/a/", 200, "Outer a.")
	s.want("", "/pkg/example.com/m/v2/a@latest", 200, "Second a.")
	s.want("", "/pkg/example.com/m", 200, "X runs.", ">cmd/x<")
	s.want("", "/pkg/example.com/m/cmd/x", 200, "command x", "go install example.com/m/cmd/x@latest")
	s.want("", "/pkg/example.com/m/img", 200, "no Go packages")
	s.want("", "/pkg/example.com/m/none", 404, "example.com/m@v1.0.0 has no package")
	s.want("", "/pkg/example.com/m@v1.0.0/a/../..", 400)
	s.want("", "/pkg/example.com/none", 404, "/modules/example.com/none")
	s.want("", "/pkg/example.com/bare", 404, "are not stored")
}

func TestSourceAndRawFiles(t *testing.T) {
	s := newCodeSite(t)
	const script, at = "<script>alert(1)</script>", "example.com/m@v1.0.0/"
	large := strings.Repeat("0123456789", largeBody/4)
	files := map[string]string{"a #&'%.html": script, "p/a.go": "package p", "empty": "", "large": large}
	for i := range layout.MaxRows + 1 {
		files[fmt.Sprintf("many/%04d", i)] = ""
	}
	s.Add("example.com/m@v1.0.0", files)
	s.want("", "/src/"+at, 200, `href="/src/`+at+`a%20%23&amp;%27%25.html"`, ">p/<")
	s.want("", "/src/"+at+"a%20%23&%27%25.html", 200, "&lt;script&gt;alert", "!"+script, `id="L1"`, "<p>modmirror at ")
	s.want("", "/src/"+at+"p/a.go", 200, `href="/pkg/example.com/m/p@v1.0.0"`, `href="/raw/`+at+`p/a.go"`)
	s.want("", "/src/"+at+"empty", 200, "is empty")
	s.want("", "/src/"+at+"many", 200, ">1999<", "!>2000<", `"?page=2"`)
	s.want("", "/src/"+at+"many?page=2", 200, ">2000<", "!>1999<")
	s.want("", "/src/"+at+"many?page=3", 404)
	s.want("", "/src/"+at+"many?page=-1", 400)
	s.want("", "/src/"+at+"none", 404)
	s.want("", "/raw/"+at+"p", 404)
	for name, want := range map[string]string{"a%20%23&%27%25.html": script, "empty": "", "large": large} {
		w := s.want("", "/raw/"+at+name, 200)
		h := w.Header()
		if w.Body.String() != want || h.Get("Content-Type") != "text/plain; charset=utf-8" ||
			h.Get("X-Content-Type-Options") != "nosniff" || !strings.Contains(h.Get("Content-Security-Policy"), "sandbox") {
			t.Errorf("raw %s: %d bytes with %v", name, w.Body.Len(), h)
		}
	}
}

// longNames returns 600 Go files in the top directory, and as many packages, with names of 4 KB.
func longNames() map[string]string {
	files, long := map[string]string{}, strings.Repeat("x", 4000)
	for i := range 600 {
		files[fmt.Sprintf("f%03d%s.go", i, long)], files[fmt.Sprintf("d%03d%s/a.go", i, long)] = "package m", "package d"
	}
	return files
}

func TestListsAreBoundedInBytes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	s := newCodeSite(t)
	const at = "example.com/m@v1.0.0"
	s.Add(at, longNames())
	if w := s.want("", "/pkg/"+at, 200, "more packages are not listed", "More files are not listed"); w.Body.Len() > 2<<20 {
		t.Errorf("the documentation has %d bytes", w.Body.Len())
	}
	rows := 0
	for page, more := 1, true; more; page++ {
		body := s.want("", fmt.Sprint("/src/", at, "/?page=", page), 200).Body.String()
		if len(body) > 1<<20 {
			t.Fatalf("page %d has %d bytes", page, len(body))
		}
		rows, more = rows+strings.Count(body, `<td class="mono">`), strings.Contains(body, "Next page")
	}
	if rows != 1200 {
		t.Errorf("the pages have %d entries, want 1200", rows)
	}
	s.Add("example.com/m@v1.1.0", map[string]string{strings.Repeat("x", 5000): ""})
	s.want("", "/src/example.com/m@v1.1.0/", 422, "a name above 4 KiB")
}

// While all turns are taken, only a zip with a cached directory opens.
func TestDirectoryNeedsATurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := storedtest.New()
		s := codeSite{f, t, NewCode(layout.New(layout.Config{}), f.Modules())}
		s.Add("example.com/seen@v1.0.0", map[string]string{"a": ""})
		s.Add("example.com/new@v1.0.0", map[string]string{"a": ""})
		s.want("", "/src/example.com/seen@v1.0.0/", 200)
		for {
			_, done, err := s.pages.(*codeHandler).site.AcquireSlot(httptest.NewRequest(http.MethodGet, "/", nil))
			if err != nil {
				break
			}
			defer done()
		}
		s.want("", "/src/example.com/seen@v1.0.0/", 200)
		s.want("", "/src/example.com/new@v1.0.0/", 503, "busy with other pages")
	})
}

// Go files from Windows have documentation. For other encodings, which Go refuses, the page says so.
func TestEncodings(t *testing.T) {
	s := newCodeSite(t)
	const src = "//go:build linux\n\n// Package m is a café.\npackage m\n\n// F works.\nfunc F() {}\n"
	windows := "\ufeff" + strings.ReplaceAll(src, "\n", "\r\n")
	s.Add("example.com/m@v1.0.0", map[string]string{"windows/m.go": windows, "latin/m.go": strings.ReplaceAll(src, "é", "\xe9"),
		"wide/m.go": "\xff\xfe" + strings.Join(strings.Split("package m\n", ""), "\x00") + "\x00"})
	s.want("", "/pkg/example.com/m/windows", 200, "a café.", `id="F"`, "m.go#L7", "!notice warn")
	s.want("", "/src/example.com/m@v1.0.0/windows/m.go", 200, "CRLF", "!U+FEFF")
	s.want("", "/pkg/example.com/m/latin", 200, "notice warn")
	s.want("", "/src/example.com/m@v1.0.0/latin/m.go", 200, `\xE9`)
	s.want("", "/pkg/example.com/m/wide", 200, "notice warn")
	s.want("", "/src/example.com/m@v1.0.0/wide/m.go", 200, "UTF-16", ">package<")
}

// Generic types keep their methods, and a type parameter is no link to a type of the same name.
func TestGenerics(t *testing.T) {
	s := newCodeSite(t)
	s.Add("example.com/m@v1.0.0", map[string]string{"m.go": `package m
type Key int
type Map[Key comparable, V any] struct{ Last Key }
func (m *Map[Key, V]) Get(k Key) V
func Keys[Key comparable](m map[Key]bool) []Key
`})
	body := s.want("", "/pkg/example.com/m", 200, `id="Map.Get"`, `"#Keys">func Keys[Key comparable](`).Body.String()
	for _, decl := range regexp.MustCompile(`(?s)<pre.*?</pre>`).FindAllString(body, -1) {
		if strings.Contains(decl, `href="#Key"`) {
			t.Errorf("a type parameter is a link: %s", decl)
		}
	}
}

// Each link of a page leads to a page, also with capitals in the path and "+" in the version.
func TestCapitalsAndIncompatible(t *testing.T) {
	s := newCodeSite(t)
	s.Add("example.com/Big/M@v2.0.0-RC1+incompatible", map[string]string{"A.go": "package m; func F()", "Sub/b.go": "package sub"})
	for _, path := range []string{"/pkg/example.com/Big/M", "/pkg/example.com/!big/!m@v2.0.0-!r!c1%2Bincompatible/Sub"} {
		links := regexp.MustCompile(`href="(/(?:pkg|src)/[^"]*)`).FindAllStringSubmatch(s.want("", path, 200).Body.String(), -1)
		if len(links) < 4 {
			t.Errorf("%s has the links %q", path, links)
		}
		for _, link := range links {
			url, _, _ := strings.Cut(html.UnescapeString(link[1]), "#")
			s.want("", url, 200)
		}
	}
}
