package fairshare

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
)

func TestProxies(t *testing.T) {
	p, err := ParseProxies([]string{"10.0.0.0/8", " 192.0.2.1", "2001:db8:1::/48"})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, conn string
		headers    []string
		want       string
	}{
		{"no proxy in front", "198.51.100.7:1", nil, "198.51.100.7"},
		{"a client that lies about itself", "198.51.100.7:1", []string{"203.0.113.5"}, "198.51.100.7"},
		{"a client behind a proxy", "10.0.0.1:1", []string{"203.0.113.5"}, "203.0.113.5"},
		{"a client behind a proxy that lies", "10.0.0.1:1", []string{"198.51.100.9, 203.0.113.5"}, "203.0.113.5"},
		{"a client that lies about a proxy", "10.0.0.1:1", []string{"198.51.100.9, 10.1.1.1, 203.0.113.5"}, "203.0.113.5"},
		{"two proxies", "10.0.0.1:1", []string{"198.51.100.9, 203.0.113.5, 10.1.1.1"}, "203.0.113.5"},
		{"two headers are one list", "10.0.0.1:1", []string{"198.51.100.9, 203.0.113.5", "192.0.2.1"}, "203.0.113.5"},
		{"a proxy is the client", "10.0.0.1:1", []string{"10.1.1.1"}, "10.1.1.1"},
		{"no header", "10.0.0.1:1", nil, "10.0.0.1"},
		{"an empty header", "10.0.0.1:1", []string{""}, "10.0.0.1"},
		{"a proxy that does not know its client", "10.0.0.1:1", []string{"198.51.100.9, unknown"}, "10.0.0.1"},
		{"a proxy behind which nothing is known", "10.0.0.1:1", []string{"198.51.100.9, unknown, 10.1.1.1"}, "10.1.1.1"},
		{"a port", "10.0.0.1:1", []string{"203.0.113.5:4711"}, "203.0.113.5"},
		{"IPv6 is known by its network", "[2001:db8:1::9]:1", []string{"2001:db8:2::7"}, "2001:db8:2::"},
		{"IPv6 in brackets", "[::ffff:10.0.0.1]:1", []string{"[2001:db8:2::7]:80"}, "2001:db8:2::"},
		{"a long list", "10.0.0.1:1", []string{strings.Repeat("198.51.100.9,", 2000) + "203.0.113.5"}, "203.0.113.5"},
	} {
		got := ""
		h := p.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = Client(r.Context()) }))
		r := httptest.NewRequest("GET", "/", nil)
		r.RemoteAddr = tt.conn
		r = r.WithContext(For(r.Context(), AddrOf(tt.conn).String()))
		r.Header["X-Forwarded-For"] = tt.headers
		if h.ServeHTTP(httptest.NewRecorder(), r); got != tt.want {
			t.Errorf("%s: from %s with %q: %s, want %s", tt.name, tt.conn, tt.headers, got, tt.want)
		}
	}
	for _, bad := range []string{"", "10.0.0.0/33", "proxy.example.com", "10.0.0.1,10.0.0.2", "fe80::1%eth0"} {
		if p, err := ParseProxies([]string{bad}); err == nil {
			t.Errorf("ParseProxies(%q) = %v, want an error", bad, p)
		}
	}
}

// Many clients share the connections of a balancer, so the limit per client does not apply to the
// balancer.
func TestConnsOfProxies(t *testing.T) {
	c := newFakeConns(10, 2)
	c.Proxies = Proxies{netip.MustParsePrefix("10.0.0.0/8")}
	for range 5 {
		mustKnock(t, c, "10.0.0.1:1", http.StateActive)
	}
	mustKnock(t, c, "198.51.100.7:1", http.StateActive)
	mustKnock(t, c, "198.51.100.7:2", http.StateActive)
	if _, _, ok := knock(c, "198.51.100.7:3"); ok {
		t.Error("a client has more connections than it may have")
	}
}
