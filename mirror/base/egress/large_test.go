package egress

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/mirrortest/memnet"
)

// trickleHost sends a byte every second, for as long as the URL's query says. It speaks HTTP/2.
type trickleHost struct {
	t         *testing.T
	network   *memnet.Network
	transport *Transport
}

func newTrickleHost(t *testing.T) *trickleHost {
	h := &trickleHost{t: t, network: memnet.New(memnet.Config{})}
	l, err := h.network.Host("example.com").Listen("example.com:443")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, EnableHTTP2: true, Config: &http.Server{Handler: http.HandlerFunc(trickle)}}
	server.StartTLS()

	trust := server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	h.transport = NewTransport(Options{Direct: true, TLS: &tls.Config{RootCAs: trust}, MaxAge: time.Hour})
	h.transport.DialContext = h.network.Host("client").DialContext
	h.transport.watchConnections()
	t.Cleanup(func() {
		h.transport.CloseIdleConnections()
		h.network.Reset(func(_, _ string) bool { return true })
		server.Close()
		time.Sleep(time.Minute) // lets the handlers end
	})
	return h
}

func trickle(w http.ResponseWriter, r *http.Request) {
	duration, _ := time.ParseDuration(r.URL.RawQuery)
	for range duration / time.Second {
		if _, err := w.Write([]byte{0}); err != nil {
			return
		}
		w.(http.Flusher).Flush()
		time.Sleep(time.Second)
	}
}

func (h *trickleHost) get(ctx context.Context, duration string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://example.com/?"+duration, nil)
	if err != nil {
		return err
	}
	resp, err := h.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// blackOut holds back all that the host sends for a minute. It begins after 1.5 seconds.
func (h *trickleHost) blackOut() {
	time.AfterFunc(1500*time.Millisecond, func() {
		h.network.SetCut(memnet.Link{From: "example.com", To: "client"}, true)
		time.AfterFunc(time.Minute, h.network.Heal)
	})
}

func TestOnlyALargeResponseOutlastsABlackout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newTrickleHost(t)
		h.blackOut()
		if err := h.get(WithLargeResponse(t.Context()), "2m"); err != nil {
			t.Fatalf("the large response ended with %v, want no error", err)
		}

		h.blackOut()
		began := time.Now()
		err := h.get(t.Context(), "2m")
		if took := time.Since(began); !IsDeadConnection(err) || took > time.Second+deadAfter {
			t.Errorf("the next response ended after %v with %v, want a dead connection within 11s", took, err)
		}
	})
}

func TestAnsweredPingsKeepAWatchedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newTrickleHost(t)
		if err := h.get(t.Context(), "1s"); err != nil {
			t.Fatal(err)
		}

		// Only the answers to pings arrive on the one connection that is left.
		h.network.BlockNewDials(memnet.Link{From: "client", To: "example.com"})
		time.Sleep(50 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := h.get(ctx, "1s"); err != nil {
			t.Errorf("a request after a pause got %v, want a response on the kept connection", err)
		}
	})
}
