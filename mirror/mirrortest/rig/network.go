package rig

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/memnet"
)

// RunInBubble runs a subtest on the fake clock. A bubble of synctest cannot have subtests, so each
// subtest needs its own.
func RunInBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// ConnBuffer is the number of bytes that a server can send before its client must read.
const ConnBuffer = 64 << 10

// Loopback is the network in memory between a test's clients, mirrors and upstreams. It has no
// latency, so after synctest.Wait all work has ended that needs no time to pass.
type Loopback struct {
	*memnet.Host
	t         *testing.T
	Transport *http.Transport
	ports     int
}

func newLoopback(t *testing.T) *Loopback {
	host := memnet.New(memnet.Config{Window: ConnBuffer}).Host("127.0.0.1")
	return &Loopback{Host: host, t: t, Transport: &http.Transport{DialContext: host.DialContext}}
}

func (l *Loopback) listen() net.Listener {
	l.ports++
	ln, err := l.Listen(fmt.Sprint("127.0.0.1:", 8000+l.ports))
	if err != nil {
		l.t.Fatal(err)
	}
	return ln
}

// Serve starts a server, which the caller must close.
func (l *Loopback) Serve(h http.Handler) *httptest.Server {
	srv := &httptest.Server{Listener: l.listen(), Config: &http.Server{Handler: h}}
	srv.Start()
	return srv
}

// NewUpstream starts an upstream without modules.
func (l *Loopback) NewUpstream() *mirrortest.Upstream {
	up := mirrortest.New()
	up.Start(l.listen())
	l.t.Cleanup(up.Close)
	return up
}

// Proxies returns a source that requests the upstreams in order.
func (l *Loopback) Proxies(upstreams ...*mirrortest.Upstream) *fetchtest.Proxies {
	p := &fetchtest.Proxies{Transport: l.Transport}
	for _, up := range upstreams {
		p.URLs = append(p.URLs, up.URL())
	}
	return p
}

// Get requests a URL. The caller must close the body.
func (l *Loopback) Get(url string) (*http.Response, error) {
	return (&http.Client{Transport: l.Transport}).Get(url)
}
