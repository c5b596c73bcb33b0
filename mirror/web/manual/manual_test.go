package manual

import (
	"image/png"
	"io/fs"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"modmirror"
	"modmirror/mirror/web/layout"
)

// The program serves each page of README.md and docs/ as it is in the repository.
func TestCurrent(t *testing.T) {
	t.Parallel()
	top := os.DirFS("../../..")
	files, err := fs.Glob(top, "docs/*.md")
	if err != nil || len(files) == 0 {
		t.Fatalf("docs/ has no pages: %v", err)
	}

	h := Handler(layout.New(layout.Config{}))
	for _, file := range append(files, "README.md") {
		want, err := fs.ReadFile(top, file)
		if err != nil {
			t.Fatal(err)
		}

		url := "/manual/" + strings.TrimPrefix(strings.TrimPrefix(file, "docs/"), "README.md")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("GET", url, nil))
		if w.Body.String() != string(want) {
			t.Errorf("GET %s: status %d, and the text is not that of %s", url, w.Code, file)
		}
	}
}

// filesIn returns the contents of a directory's files by name.
func filesIn(t *testing.T, from fs.FS, dir string) map[string]string {
	t.Helper()
	entries, err := fs.ReadDir(from, dir)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for _, e := range entries {
		b, err := fs.ReadFile(from, path.Join(dir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		all[e.Name()] = string(b)
	}
	return all
}

// Each picture of a page is served as a PNG file, and each picture is on a page.
func TestPictures(t *testing.T) {
	t.Parallel()
	h, unused := Handler(layout.New(layout.Config{})), filesIn(t, modmirror.Manual, "docs/images")
	sources := regexp.MustCompile(`<img [^>]*src="\./([^"]*)"`)
	for _, p := range pages() {
		shown := sources.FindAllStringSubmatch(string(p.rendered().HTML), -1)
		if want := strings.Count(p.text, "!["); len(shown) != want {
			t.Errorf("%s shows %d of its %d pictures", p.file, len(shown), want)
		}
		for _, m := range shown {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest("GET", "/manual/"+m[1], nil))
			if _, err := png.Decode(w.Body); err != nil || w.Header().Get("Content-Type") != "image/png" {
				t.Errorf("%s shows %s: status %d, header %v, error %v", p.file, m[1], w.Code, w.Header(), err)
			}
			delete(unused, path.Base(m[1]))
		}
	}
	for name := range unused {
		t.Errorf(`no page shows %s: delete it from docs/images`, name)
	}
}

func TestNameOtherFiles(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"[the rules](../deploy/rules.yml)":            "the rules (`deploy/rules.yml`)",
		"[FORMATS.md](../replicate/FORMATS.md#disks)": "`replicate/FORMATS.md`",
		"[page](a.md#part) [part](#part)":             "[page](a.md#part) [part](#part)",
		"![a](images/a.png) [b](https://example.com)": "![a](images/a.png) [b](https://example.com)",
	} {
		p := &page{Name: "a", file: "docs/a.md", text: text}
		if got := unlinkOtherFiles([]*page{p}, p); got != want {
			t.Errorf("nameOtherFiles(%q) = %q, want %q", text, got, want)
		}
	}
}

// Every page can be reached, and every link inside the manual leads to a page and a heading.
func TestLinks(t *testing.T) {
	t.Parallel()
	h, bodies := Handler(layout.New(layout.Config{})), map[string]string{}
	get := func(path string) string {
		if bodies[path] == "" {
			r, w := httptest.NewRequest("GET", strings.TrimPrefix(path, "/go"), nil), httptest.NewRecorder()
			r.Header.Set("Accept", "text/html")
			r.Header.Set("X-Forwarded-Prefix", "/go")
			if h.ServeHTTP(w, r); w.Code != 200 {
				t.Errorf("%s: status %d", path, w.Code)
			}
			bodies[path] = w.Body.String()
		}
		return bodies[path]
	}
	links := regexp.MustCompile(`<a href="((?:\./|#|/go/manual/)[^"]*)"`)
	for _, p := range pages() {
		base := &url.URL{Path: "/go/manual/" + p.Name}
		if p.rendered().Plain {
			t.Errorf("%s is not rendered", p.file)
		}
		for _, m := range links.FindAllStringSubmatch(get(base.Path), -1) {
			to, err := base.Parse(m[1])
			if err != nil {
				t.Fatal(err)
			}
			if body := get(to.Path); to.Fragment != "" && !strings.Contains(body, ` id="`+to.Fragment+`"`) {
				t.Errorf("%s links to %s, which has no such heading", p.file, to)
			}
		}
	}
	if len(bodies) != len(pages()) || !strings.Contains(get("/go/manual/"), `href="./install`) {
		t.Errorf("the links lead to %d of %d pages, or README.md has none", len(bodies), len(pages()))
	}
}

// browse asks as a browser does, through a load balancer with the prefix /go.
func browse(target string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest("GET", target, nil), httptest.NewRecorder()
	r.Header.Set("Accept", "text/html")
	r.Header.Set("X-Forwarded-Prefix", "/go")
	Handler(layout.New(layout.Config{})).ServeHTTP(w, r)
	return w
}

// The menu has each page once, in groups, from the tutorial to the reference.
func TestMenu(t *testing.T) {
	t.Parallel()
	_, nav, _ := strings.Cut(browse("/manual/").Body.String(), `<nav aria-label="Manual">`)
	for _, p := range pages() {
		if n := strings.Count(nav, `href="/go/manual/`+p.Name+`"`); n != 1 {
			t.Errorf("the menu has %s %d times, want once; see the table in README.md", p.file, n)
		}
	}

	if !regexp.MustCompile(`(?s)<h2>\w.*/tutorial".*<h2>\w.*/install".*<h2>\w.*/reference"`).MatchString(nav) {
		t.Errorf("the menu has no groups, or another order:\n%s", nav)
	}
}
