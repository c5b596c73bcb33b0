package mirror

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

// runInBubble runs a subtest on the fake clock. A bubble of synctest cannot have subtests, so each
// subtest needs its own.
func runInBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// connBuffer is the number of bytes that a server can send before its client must read.
const connBuffer = 64 << 10

// loopback is the network in memory between a test's clients, mirrors and upstreams. It has no
// latency, so after synctest.Wait all work has ended that needs no time to pass.
type loopback struct {
	*memnet.Host
	t         *testing.T
	transport *http.Transport
	ports     int
}

func newLoopback(t *testing.T) *loopback {
	host := memnet.New(memnet.Config{Window: connBuffer}).Host("127.0.0.1")
	return &loopback{Host: host, t: t, transport: &http.Transport{DialContext: host.DialContext}}
}

func (l *loopback) listen() net.Listener {
	l.ports++
	ln, err := l.Listen(fmt.Sprint("127.0.0.1:", 8000+l.ports))
	if err != nil {
		l.t.Fatal(err)
	}
	return ln
}

// serve starts a server, which the caller must close.
func (l *loopback) serve(h http.Handler) *httptest.Server {
	srv := &httptest.Server{Listener: l.listen(), Config: &http.Server{Handler: h}}
	srv.Start()
	return srv
}

// newUpstream starts an upstream without modules.
func (l *loopback) newUpstream() *mirrortest.Upstream {
	up := mirrortest.New()
	up.Start(l.listen())
	l.t.Cleanup(up.Close)
	return up
}

// proxies returns a source that requests the upstreams in order.
func (l *loopback) proxies(upstreams ...*mirrortest.Upstream) *fetchtest.Proxies {
	p := &fetchtest.Proxies{Transport: l.transport}
	for _, up := range upstreams {
		p.URLs = append(p.URLs, up.URL())
	}
	return p
}

// get requests a URL. The caller must close the body.
func (l *loopback) get(url string) (*http.Response, error) {
	return (&http.Client{Transport: l.transport}).Get(url)
}
