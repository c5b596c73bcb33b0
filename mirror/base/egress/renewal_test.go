package egress

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/mirrortest/poll"
)

func TestBusyConnectionGetsNoRequestBeyondItsAge(t *testing.T) {
	for _, protocol := range []string{"HTTP1", "HTTP2"} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport, b := throughBalancer(t, protocol)
				transport.renewal = newRenewal(time.Minute, transport.failover)
				defer transport.CloseIdleConnections()
				wantStatus(t, transport, "http://host.test/", http.StatusOK)
				download := make(chan error)
				go func() { download <- getWithin(time.Hour, transport, "http://host.test/?5m") }()
				synctest.Wait()

				for range 6 {
					wantStatus(t, transport, "http://host.test/", http.StatusOK)
					time.Sleep(9 * time.Second)
				}
				b.target.Store("good")
				time.Sleep(7 * time.Second)
				wantStatus(t, transport, "http://host.test/new", http.StatusOK)

				if err := <-download; err != nil {
					t.Errorf("the running download ended with %v, want no error", err)
				}
			})
		})
	}
}

func TestUnusedHostGetsNoMoreConnections(t *testing.T) {
	for name, c := range map[string]struct {
		isClosed bool
		want     int32
	}{
		"after ten minutes":          {want: 11},
		"after CloseIdleConnections": {isClosed: true, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport, b := throughBalancer(t, "HTTP2")
				transport.renewal = newRenewal(59*time.Second, transport.failover)
				wantStatus(t, transport, "http://host.test/", http.StatusOK)
				if c.isClosed {
					transport.CloseIdleConnections()
				}

				time.Sleep(time.Hour)
				if got := b.dials.Load(); got != c.want {
					t.Errorf("%d connections, want %d", got, c.want)
				}
			})
		})
	}
}

// countingHost serves a large response at /large, and the client's address elsewhere.
type countingHost struct {
	*httptest.Server
	transport             *Transport
	connections, requests atomic.Int32
	closed                atomic.Int32 // connections
}

func newCountingHost(t *testing.T, hasHTTP2 bool) *countingHost {
	h := new(countingHost)
	h.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.requests.Add(1)
		w.Header().Set("Client", r.RemoteAddr)
		if r.URL.Path == "/large" {
			_, _ = w.Write(make([]byte, 8<<20)) // more than the client buffers
		}
	}))
	h.EnableHTTP2 = hasHTTP2
	h.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			h.connections.Add(1)
		case http.StateClosed:
			h.closed.Add(1)
		}
	}
	h.StartTLS()
	t.Cleanup(h.Close)

	trust := h.Client().Transport.(*http.Transport).TLSClientConfig
	h.transport = NewTransport(Options{TLS: trust.Clone(), MaxAge: time.Hour})
	h.transport.IdleConnTimeout = time.Hour
	t.Cleanup(h.transport.CloseIdleConnections)
	return h
}

func (h *countingHost) get(ctx context.Context, t *testing.T, path string) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, h.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := h.transport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

func TestRenewalOpensTheNextConnectionWithoutARequest(t *testing.T) {
	for name, hasHTTP2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		t.Run(name, func(t *testing.T) {
			h := newCountingHost(t, hasHTTP2)
			before := h.get(t.Context(), t, "/").Header.Get("Client")
			h.transport.renewal.replace(h.transport.failover.currentPool())
			poll.WaitFor(t, "a second connection", func() bool { return h.connections.Load() == 2 })

			// The request must take that connection, because it can open no other.
			h.Listener.Close()
			var after string
			poll.WaitFor(t, "a response", func() bool {
				resp, err := (&http.Client{Transport: h.transport}).Get(h.URL)
				if err != nil {
					return false
				}
				after = resp.Header.Get("Client")
				return resp.Body.Close() == nil
			})
			if got := h.requests.Load(); got != 2 || after == before {
				t.Errorf("%d requests, from %s and %s; want two from different ports", got, before, after)
			}
		})
	}
}

func TestLargeResponseGetsItsConnectionToItself(t *testing.T) {
	h := newCountingHost(t, true)
	large := h.get(WithLargeResponse(t.Context()), t, "/large")
	wantShared := func(read int64, want bool) {
		t.Helper()
		if _, err := io.CopyN(io.Discard, large.Body, read); err != nil {
			t.Fatal(err)
		}
		if got := h.get(t.Context(), t, "/").Header.Get("Client") == large.Header.Get("Client"); got != want {
			t.Errorf("after %d more bytes, another request shares the connection: %t, want %t", read, got, want)
		}
	}

	wantShared(largeResponse, true)
	wantShared(1, false)
	if n, err := io.Copy(io.Discard, large.Body); err != nil {
		t.Errorf("the rest of the response ended with %v after %d bytes", err, n)
	}

	before := h.closed.Load()
	large.Body.Close()
	poll.WaitFor(t, "the end of its connection", func() bool { return h.closed.Load() > before })
}
