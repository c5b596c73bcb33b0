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
)

// relay is an in-memory network with a middlebox that can forget its connections. It then accepts
// their data and delivers none. New connections work.
type relay struct {
	accepted  chan net.Conn
	dials     atomic.Int32
	forgotten atomic.Int32 // the number of the last connection that is forgotten
}

func (r *relay) forget()        { r.forgotten.Store(r.dials.Load()) }
func (r *relay) Close() error   { close(r.accepted); return nil }
func (r *relay) Addr() net.Addr { return &net.TCPAddr{} }

func (r *relay) Accept() (net.Conn, error) {
	if c, ok := <-r.accepted; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (r *relay) dial(context.Context, string, string) (net.Conn, error) {
	number := r.dials.Add(1)
	client, server := net.Pipe()
	r.accepted <- relayedConn{server, r, number}
	return relayedConn{client, r, number}, nil
}

type relayedConn struct {
	net.Conn
	relay  *relay
	number int32
}

func (c relayedConn) Write(b []byte) (int, error) {
	if c.number <= c.relay.forgotten.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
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

	r := &relay{accepted: make(chan net.Conn)}
	server := &http.Server{Handler: http.HandlerFunc(answerLate), Protocols: &protocols}
	go server.Serve(r)
	t.Cleanup(func() { server.Close() })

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
