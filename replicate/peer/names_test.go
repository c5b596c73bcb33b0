package peer

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/mirrortest/memnet"
)

// dnsResponse is how a fake nameserver responds.
type dnsResponse struct {
	after time.Duration
	ips   []string
	err   error
}

// The times are simulated.
func TestDialWithSlowDNS(t *testing.T) {
	const slow = 20 * time.Second
	right, dead := []string{"10.0.0.2"}, []string{"10.0.0.9"}
	notFound := &net.DNSError{IsNotFound: true}

	for _, tt := range []struct {
		name        string
		before, now dnsResponse
		within      time.Duration
		wantErr     error
	}{
		{"first lookup is slow", dnsResponse{err: notFound}, dnsResponse{after: slow, ips: right}, 2 * slow, nil},
		{"lookups become slow", dnsResponse{ips: right}, dnsResponse{after: slow, ips: right}, time.Second, nil},
		{"retry", dnsResponse{after: slow, ips: right}, dnsResponse{after: slow, ips: right}, time.Second, nil},
		{"all nameservers fail", dnsResponse{ips: right}, dnsResponse{err: &net.DNSError{}}, time.Second, nil},
		{"node has moved", dnsResponse{ips: dead}, dnsResponse{ips: right}, time.Second, nil},
		{"first address is dead", dnsResponse{ips: dead}, dnsResponse{ips: append(dead, right...)}, time.Second, nil},
		{"second address is dead", dnsResponse{ips: dead}, dnsResponse{ips: append(right, dead...)}, time.Second, nil},
		{"name was deleted", dnsResponse{ips: right}, dnsResponse{err: notFound}, time.Second, notFound},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var dns atomic.Pointer[dnsResponse]
				names := newNameCache(func(context.Context, string) ([]string, error) {
					r := dns.Load()
					time.Sleep(r.after)
					return r.ips, r.err
				})

				network := memnet.New(memnet.Config{})
				network.BlockDials(memnet.Link{From: "10.0.0.1", To: dead[0]})
				at := func(ip string) func(*Config, *Hello) {
					return func(c *Config, _ *Hello) { c.Listen, c.Network, c.names = ip+":3001", network.Host(ip), names }
				}
				a := start(t, "a", at("10.0.0.1"))
				start(t, "b", at(right[0]))

				dial := func(r dnsResponse, timeout time.Duration) error {
					dns.Store(&r)
					defer time.Sleep(time.Minute) // lets the lookups end
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()

					_, err := a.DialRaft(ctx, "b", "b.test:3001")
					_, testErr := a.Test(ctx, "b", "b.test:3001")
					return errors.Join(err, testErr)
				}

				_ = dial(tt.before, time.Second)
				if err := dial(tt.now, tt.within); !errors.Is(err, tt.wantErr) {
					t.Errorf("dial = %v, want %v", err, tt.wantErr)
				}
			})
		})
	}
}

// The name of node b first leads to node c.
func TestConnectionToWrongNodeIsReplaced(t *testing.T) {
	for _, tt := range []struct {
		name, cluster string
		isBulk        bool
	}{
		{"another member", "c1", false},
		{"another member, for blobs", "c1", true},
		{"a node of another cluster", "c2", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var ip atomic.Pointer[string]
				var dials atomic.Int32
				names := newNameCache(func(context.Context, string) ([]string, error) {
					dials.Add(1)
					return []string{*ip.Load()}, nil
				})

				network := memnet.New(memnet.Config{})
				at := func(ip, cluster string) func(*Config, *Hello) {
					return func(c *Config, h *Hello) {
						c.Listen, c.Network, c.names, h.Cluster = ip+":3001", network.Host(ip), names, cluster
					}
				}
				a := start(t, "a", at("10.0.0.1", "c1"))
				start(t, "b", at("10.0.0.2", "c1")).Handle(statusPath, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
				start(t, "c", at("10.0.0.3", tt.cluster))

				call := func(path string) error {
					defer synctest.Wait()
					_, err := a.Call(t.Context(), Request{Node: "b", Addr: "b.test:3001", Path: path, Bulk: tt.isBulk}, nil, maxText)
					return err
				}

				ip.Store(new("10.0.0.3"))
				for range 10 {
					if err := call("/v1/hello"); ClassOf(err) == "" {
						t.Fatalf("a request to the wrong node = %v, want a refusal", err)
					}
				}
				if !tt.isBulk {
					_ = call(statusPath)
					if got := dials.Load(); got != 1 {
						t.Errorf("%d handshakes up to the first poll, want 1", got)
					}
				}

				ip.Store(new("10.0.0.2"))
				if err := call(statusPath); err != nil {
					t.Errorf("once the name is right: %v", err)
				}
			})
		})
	}
}
