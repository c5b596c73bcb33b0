package egress

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/mirrortest/memnet"
)

// balancer is a TCP load balancer in front of the nodes "good" and "bad". The latter refuses /new.
type balancer struct {
	target atomic.Value // the node that gets new connections
	dials  atomic.Int32
}

func refuseForNow(w http.ResponseWriter) {
	w.Header().Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
}

func throughBalancer(t *testing.T, protocol string) (*Transport, *balancer) {
	var protocols http.Protocols
	protocols.SetHTTP1(protocol == "HTTP1")
	protocols.SetUnencryptedHTTP2(protocol == "HTTP2")

	network := memnet.New(memnet.Config{})
	for _, node := range []string{"good", "bad"} {
		l, err := network.Host(node).Listen(node + ":80")
		if err != nil {
			t.Fatal(err)
		}
		handle := func(w http.ResponseWriter, r *http.Request) {
			if node == "bad" && r.URL.Path == "/new" {
				refuseForNow(w)
				return
			}
			w.(http.Flusher).Flush()
			answerLate(w, r)
		}
		server := &http.Server{Handler: http.HandlerFunc(handle), Protocols: &protocols}
		go server.Serve(l)
		t.Cleanup(func() { server.Close() })
	}

	b := new(balancer)
	b.target.Store("bad")
	transport := NewTransport(Options{})
	transport.Proxy, transport.Protocols = nil, &protocols
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		b.dials.Add(1)
		return network.Host("client").Dial(ctx, b.target.Load().(string)+":80")
	}
	return transport, b
}

func wantStatus(t *testing.T, via http.RoundTripper, url string, want int) {
	t.Helper()
	resp, err := (&http.Client{Transport: via}).Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != want {
		t.Errorf("GET %s = %d, %v; want %d", url, resp.StatusCode, err, want)
	}
}

func TestRetryReachesAnotherNodeWhileDownloadsFinish(t *testing.T) {
	for _, protocol := range []string{"HTTP1", "HTTP2"} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport, b := throughBalancer(t, protocol)
				fillPool(t, transport, "http://host.test/")
				download := make(chan error)
				go func() { download <- getWithin(time.Hour, transport, "http://host.test/?5m") }()
				synctest.Wait()

				for range 2 { // the first retry reaches the same node
					wantStatus(t, transport, "http://host.test/new", http.StatusServiceUnavailable)
					time.Sleep(time.Second)
				}
				b.target.Store("good")
				wantStatus(t, transport, "http://host.test/new", http.StatusOK)

				if err := <-download; err != nil {
					t.Errorf("the running download ended with %v, want no error", err)
				}
			})
		})
	}
}

func TestOutageCostsAboutOneConnectionASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, b := throughBalancer(t, "HTTP2")
		for range 100 {
			wantStatus(t, transport, "http://host.test/new", http.StatusServiceUnavailable)
			time.Sleep(50 * time.Millisecond)
		}

		if n := b.dials.Load(); n > 7 {
			t.Errorf("%d connections in 5s, want at most 7", n)
		}
	})
}

func TestLongOutageCostsFewConnectionsAndStillFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, b := throughBalancer(t, "HTTP2")
		for range 300 {
			wantStatus(t, transport, "http://host.test/new", http.StatusServiceUnavailable)
			time.Sleep(time.Second)
		}
		if n := b.dials.Load(); n > 40 {
			t.Errorf("%d connections in 5m, want at most 40", n)
		}

		b.target.Store("good")
		time.Sleep(10 * time.Second)
		wantStatus(t, transport, "http://host.test/new", http.StatusOK)
	})
}
