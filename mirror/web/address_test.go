package web

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// Behind a balancer with a path prefix, every link of the pages includes the prefix.
func TestBelowPrefix(t *testing.T) {
	f := newFake()
	f.store("example.com/m@v1.0.0")
	f.happen(Event{ID: "1", At: day, Label: "new", Module: "example.com/m", Version: "v1.0.0"})
	p := newPage(t, f)
	mirror := httptest.NewServer(p)
	defer mirror.Close()
	to, err := url.Parse(mirror.URL)
	if err != nil {
		t.Fatal(err)
	}
	balancer := http.StripPrefix("/goproxy", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.Out.Header.Set("X-Forwarded-Prefix", "/goproxy")
		r.Out.Header.Set("X-Forwarded-Host", r.In.Host)
	}})
	// These routes are outside this package.
	others := []string{"/status", "/metrics", "/readyz", "/manual/", "/modules/", "/search", "/admin/", "/requests"}
	seen := map[string]bool{}
	for todo := []string{"/goproxy/"}; len(todo) > 0; todo = todo[1:] {
		path := todo[0]
		if seen[path] {
			continue
		}
		seen[path] = true
		inner, ok := strings.CutPrefix(path, "/goproxy/")
		if !ok {
			t.Errorf("a page refers to %s, which is not below the prefix", path)
			continue
		}
		if slices.ContainsFunc(others, func(o string) bool { return strings.HasPrefix("/"+inner, o) }) {
			continue
		}
		r := httptest.NewRequest("GET", "http://go.corp"+path, nil)
		r.Header.Set("Accept", "text/html")
		w := httptest.NewRecorder()
		balancer.ServeHTTP(w, r)
		if w.Code != 200 {
			t.Errorf("%s: %d", path, w.Code)
		}
		if !strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") {
			continue
		}
		d := parsed(t, w)
		if inner == "" && !strings.Contains(d.text, "GOPROXY=http://go.corp/goproxy ") {
			t.Errorf("the page says: %s", d.text)
		}
		for _, refs := range [][]string{d.all("a", "href"), d.all("link", "href"), d.all("script", "src"), d.all("img", "src"), d.all("form", "action")} {
			for _, ref := range refs {
				if !strings.HasPrefix(ref, "#") {
					todo = append(todo, ref)
				}
			}
		}
	}
	for _, want := range []string{"/goproxy/search", "/goproxy/modules/example.com/m"} {
		if !seen[want] {
			t.Errorf("no page refers to %s: %v", want, seen)
		}
	}
}
