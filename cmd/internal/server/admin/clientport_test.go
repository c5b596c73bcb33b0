package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/guard"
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

// admins accepts every credential as that of an admin.
type admins struct{}

func (admins) Verify(context.Context, string) (auth.Reader, error) {
	return auth.Reader{Name: "token admin", Admin: true}, nil
}

func TestAdminGetsOneSentenceAndTheLogGetsTheChain(t *testing.T) {
	chain := fmt.Errorf("the leadership moved: %w", artifact.ErrNoQuorum)
	var log strings.Builder
	p := ClientPort{
		Access: auth.New(auth.Config{Verifiers: []auth.Verifier{admins{}}}),
		Log:    slog.New(slog.NewTextHandler(&log, nil)),
		Bindings: []api.Binding{
			api.ListRemovals.Bind(func(api.Request, api.None) ([]api.Removal, error) { return nil, chain }),
		},
	}
	r := httptest.NewRequest("GET", "https://mirror.example"+api.ListRemovals.Path, nil)
	r.Header.Set("Authorization", "Bearer admin")

	_, err := p.answer(r)
	if want := artifact.Explain(chain); !errors.Is(err, chain) || err.Error() != want.Error() {
		t.Errorf("got the error %q, want %q", err, want)
	}
	if !errors.As(err, new(*guard.AccessError)) {
		t.Errorf("got a %T, to which the mirror adds the advice to try again; want its own advice only", err)
	}
	if !strings.Contains(log.String(), chain.Error()) {
		t.Errorf("got the log %q, want %q in it", log.String(), chain)
	}
}
