//go:build browser

package browser

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"
	"time"

	"modmirror/mirror/web"
)

// Behind a balancer with a path prefix, the style sheet, the events and all links work, including
// links in updates. A trailing slash in the address makes no difference.
func TestBrowserBelowPrefix(t *testing.T) {
	t.Parallel()
	s, mirror := newStage(t)
	to, err := url.Parse(mirror)
	if err != nil {
		t.Fatal(err)
	}
	srv := httptest.NewServer(http.StripPrefix("/goproxy", &httputil.ReverseProxy{FlushInterval: -1, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.SetXForwarded()
		r.Out.Header.Set("X-Forwarded-Prefix", "/goproxy")
	}}))
	t.Cleanup(srv.Close)
	t.Cleanup(srv.CloseClientConnections)
	b := newBrowser(t)
	for i, address := range []string{srv.URL + "/goproxy/", srv.URL + "/goproxy"} {
		b.screen(1280, 900, "light")
		b.open(address)
		b.says("#main", "go env -w GOPROXY="+srv.URL+"/goproxy")
		b.open(eval[string](b, `document.querySelector(".pulse a").href`))
		b.waitFor("stream", `document.getElementById("following").textContent === "live"`)
		m := []string{"example.com/first", "example.com/second"}[i]
		s.change(func(s *stage) {
			s.events = append([]web.Event{{ID: m, At: time.Now(), Label: "stored", Module: m, Version: "v1.0.0"}}, s.events...)
		})
		b.waitFor("link in an event", `document.querySelector(".events a").href === "`+srv.URL+`/goproxy/modules/`+m+`"`)
		if !eval[bool](b, `[...document.links].every((a) => new URL(a.href).pathname.startsWith("/goproxy"))`) {
			t.Errorf("%s has links that leave the prefix", address)
		}
	}
	b.shot("below-prefix")
}
