package layout

import (
	"net/http/httptest"
	"strings"
	"testing"
)

// The setup command has the address that the client used, as balancers report it. Malformed
// addresses are ignored.
func TestAddress(t *testing.T) {
	for _, c := range []struct {
		proto, host, prefix []string
		want                string
	}{
		{want: "http://mirror.corp:3000"},
		{[]string{"https"}, []string{"go.corp"}, []string{"/goproxy"}, "https://go.corp/goproxy"},
		{[]string{"HTTPS"}, []string{"go.corp:8443"}, []string{"/goproxy/"}, "https://go.corp:8443/goproxy"},
		{[]string{"https, http"}, []string{"go.corp, inner:80"}, []string{"/api/go, /inner"}, "https://go.corp/api/go/inner"},
		{[]string{"https", "http"}, []string{"go.corp", "inner"}, []string{"/a", "/b"}, "https://go.corp/a/b"},
		{[]string{""}, []string{""}, []string{""}, "http://mirror.corp:3000"},
		{[]string{" , "}, []string{","}, []string{"/, /"}, "http://mirror.corp:3000"},
		{[]string{"javascript"}, []string{"a;rm -rf $(x)"}, []string{"/a;$(x)"}, "http://mirror.corp:3000"},
		{[]string{"https://"}, []string{"<b>x</b>"}, []string{`/"><script>`}, "http://mirror.corp:3000"},
		{nil, nil, []string{"//evil.example/x"}, "http://mirror.corp:3000/evil.example/x"}, // a path, not another host
		{nil, nil, []string{"/a//b"}, "http://mirror.corp:3000"},
		{nil, nil, []string{"/a/../b"}, "http://mirror.corp:3000"},
		{nil, nil, []string{"/%2e%2e"}, "http://mirror.corp:3000"},
		{nil, nil, []string{`/\evil.example`}, "http://mirror.corp:3000"},
		{nil, nil, []string{"/" + strings.Repeat("x", 255)}, "http://mirror.corp:3000"},
		{nil, nil, []string{"/goproxy", "/$(x)"}, "http://mirror.corp:3000"},
	} {
		r := httptest.NewRequest("GET", "http://mirror.corp:3000/", nil)
		r.Header["X-Forwarded-Proto"], r.Header["X-Forwarded-Host"], r.Header["X-Forwarded-Prefix"] = c.proto, c.host, c.prefix
		if got := AddressOf(r).String(); got != c.want {
			t.Errorf("with proto %q, host %q, prefix %q: %s, want %s", c.proto, c.host, c.prefix, got, c.want)
		}
	}
}
