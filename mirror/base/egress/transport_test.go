package egress

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/mirrortest/memnet"
)

// relay is a network with a middlebox that can forget its connections. It then accepts their data
// and delivers none. New connections work.
type relay struct {
	*memnet.Network
	dials atomic.Int32
}

func (r *relay) forget() {
	r.BlockDials(memnet.Link{From: "client", To: "host.test"})
	r.Heal()
}

func (r *relay) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	r.dials.Add(1)
	return r.Host("client").Dial(ctx, addr)
}

// answerLate responds after the duration in the URL's query.
func answerLate(_ http.ResponseWriter, r *http.Request) {
	delay, _ := time.ParseDuration(r.URL.RawQuery)
	select {
	case <-time.After(delay):
	case <-r.Context().Done():
	}
}

// throughRelay returns a transport whose connections lead through a relay to answerLate.
func throughRelay(t *testing.T, protocol string) (*Transport, *relay) {
	var protocols http.Protocols
	protocols.SetHTTP1(protocol == "HTTP1")
	protocols.SetUnencryptedHTTP2(protocol == "HTTP2")

	r := &relay{Network: memnet.New(memnet.Config{})}
	l, err := r.Host("host.test").Listen("host.test:80")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(answerLate), Protocols: &protocols}
	go server.Serve(l)
	t.Cleanup(func() {
		server.Close()
		r.Reset(func(_, _ string) bool { return true }) // ends the forgotten connections
	})

	transport := NewTransport(Options{Direct: true})
	transport.DialContext, transport.Protocols = r.dial, &protocols
	return transport, r
}

func getWithin(timeout time.Duration, via http.RoundTripper, url string) error {
	resp, err := (&http.Client{Transport: via, Timeout: timeout}).Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// fillPool opens several connections, and leaves them idle.
func fillPool(t *testing.T, via http.RoundTripper, url string) {
	var g sync.WaitGroup
	for range 6 {
		g.Go(func() {
			if err := getWithin(time.Minute, via, url+"?200ms"); err != nil {
				t.Errorf("a request before the fault: %v", err)
			}
		})
	}
	g.Wait()
}

const relayURL = "http://host.test/"

func TestPingsEndDeadConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, relay := throughRelay(t, "HTTP2")
		time.AfterFunc(time.Second, relay.forget)

		began := time.Now()
		err := getWithin(time.Hour, transport, relayURL+"?1m")
		if took := time.Since(began); !IsDeadConnection(err) || took > 10*time.Second {
			t.Errorf("a long poll ended after %v with %v, want a dead connection within 10s", took, err)
		}
		if err := getWithin(time.Second, transport, relayURL); err != nil {
			t.Errorf("the next request: %v, want a response on a new connection", err)
		}
	})
}

func TestNewConnectionBypassesDeadPool(t *testing.T) {
	for _, protocol := range []string{"HTTP1", "HTTP2"} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport, relay := throughRelay(t, protocol)
				fillPool(t, transport, relayURL)
				ctx, cancel := context.WithTimeout(WithNewConnection(t.Context()), time.Second)
				defer cancel()

				for range 2 {
					relay.forget()
					resp, err := transport.RoundTrip(httptest.NewRequestWithContext(ctx, http.MethodGet, relayURL, nil))
					if err != nil {
						t.Fatalf("got %v, want a response on a new connection", err)
					}
					resp.Body.Close()
				}
			})
		})
	}
}

func TestDeadPoolCostsOneRequest(t *testing.T) {
	for name, c := range map[string]struct{ timeout, nextAfter time.Duration }{
		"retry after a timeout":          {2 * time.Second, 3 * time.Second},
		"duplicate of a stalled request": {time.Minute, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport, relay := throughRelay(t, "HTTP1")
				fillPool(t, transport, relayURL)
				relay.forget()

				first := make(chan error)
				go func() { first <- getWithin(c.timeout, transport, relayURL) }()
				time.Sleep(c.nextAfter)

				if err := getWithin(time.Second, transport, relayURL); err != nil {
					t.Errorf("the second request: %v, want a response on a new connection", err)
				}
				if <-first == nil {
					t.Error("the first request succeeded, want it to use a dead connection")
				}
			})
		})
	}
}

func TestSlowResponseIsNotInterrupted(t *testing.T) {
	for _, protocol := range []string{"HTTP1", "HTTP2"} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport, relay := throughRelay(t, protocol)
				for _, delay := range []string{"6s", "6s", "10m"} {
					if err := getWithin(time.Hour, transport, relayURL+"?"+delay); err != nil {
						t.Errorf("a response after %s: %v, want no error", delay, err)
					}
				}
				if got := relay.dials.Load(); got != 1 {
					t.Errorf("got %d connections, want 1", got)
				}
			})
		})
	}
}
