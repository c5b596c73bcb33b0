package api

import (
	"crypto/tls"
	"net/http/httptest"
	"net/netip"
	"testing"

	"modmirror/mirror/base/fairshare"
)

// Admin requests need a confidential connection. A load balancer reports its client's protocol,
// unless it passes TLS through.
func TestConfidential(t *testing.T) {
	proxies := fairshare.Proxies{netip.MustParsePrefix("10.0.0.2/32")}
	for _, tt := range []struct {
		from, proto string
		tls, want   bool
	}{
		{"198.51.100.7:4000", "", false, false},
		{"198.51.100.7:4000", "https", false, false}, // a client can write the header itself
		{"198.51.100.7:4000", "http", true, true},
		{"198.51.100.7:4000", "", true, true},
		{"127.0.0.1:4000", "", false, true},
		{"10.0.0.2:4000", "https", false, true},
		{"10.0.0.2:4000", "http", false, false},
		{"10.0.0.2:4000", "http", true, false}, // the balancer speaks TLS, and its client does not
		{"10.0.0.2:4000", "", true, true},      // a TCP balancer
		{"10.0.0.2:4000", "", false, false},
	} {
		r := httptest.NewRequest("GET", "/v1/tokens", nil)
		r.RemoteAddr = tt.from
		if r.TLS = nil; tt.tls {
			r.TLS = &tls.ConnectionState{}
		}
		if tt.proto != "" {
			r.Header.Set("X-Forwarded-Proto", tt.proto)
		}
		if got := IsConfidential(r, proxies); got != tt.want {
			t.Errorf("%+v: %v", tt, got)
		}
	}
}
