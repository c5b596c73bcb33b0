// Package listener implements a node's client port: the socket, the HTTP server, TLS, path
// prefixes, and the responses sent during startup. The route table is in package server.
package listener

import (
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/store"
)

// Port is the handler of the client port. Until [Port.Open] is called, it responds with a 503 that
// explains what the node is waiting for. The zero value is ready to use.
type Port struct {
	handler   atomic.Pointer[http.Handler]
	waitsFor  atomic.Pointer[string]
	lastError atomic.Pointer[string]

	hold time.Duration
	// opened is closed by Open to release waiting requests. It is nil unless Hold was called.
	opened chan struct{}
}

// Hold makes requests wait up to d for [Port.Open]. Health, status and metrics requests never wait.
// Call it before the first request.
func (p *Port) Hold(d time.Duration) { p.hold, p.opened = d, make(chan struct{}) }

// Open passes all further requests to h.
func (p *Port) Open(h http.Handler) {
	if p.handler.Swap(&h) == nil && p.opened != nil {
		close(p.opened)
	}
}

// IsOpen reports whether Open was called.
func (p *Port) IsOpen() bool { return p.handler.Load() != nil }

// Waiting records what the node is waiting for during startup, and clears the last error. The text
// appears in 503 responses and in the systemd status.
func (p *Port) Waiting(format string, args ...any) {
	s := fmt.Sprintf(format, args...)
	runfile.NotifyStarted(runfile.NotReady + s)
	p.waitsFor.Store(&s)
	p.lastError.Store(nil)
}

// SetLastError records the latest error that is delaying startup. It is included in the 503
// responses to clients.
func (p *Port) SetLastError(err error) {
	s := err.Error()
	p.lastError.Store(&s)
}

// Starting describes what the node is waiting for during startup. It returns "" once Open has been
// called.
func (p *Port) Starting() string {
	if p.IsOpen() {
		return ""
	}
	return p.state()
}

func (p *Port) state() string {
	if s := p.waitsFor.Load(); s != nil {
		return *s
	}
	return "opening its files"
}

// await returns the handler for r, or nil if the port is not open in time.
func (p *Port) await(r *http.Request) *http.Handler {
	if h := p.handler.Load(); h != nil || p.opened == nil {
		return h
	}

	switch r.URL.Path {
	case "/healthz", "/readyz", "/metrics", "/status":
		return nil
	}
	select {
	case <-p.opened:
	case <-r.Context().Done():
	case <-time.After(p.hold):
	}
	return p.handler.Load()
}

func (p *Port) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h := p.await(r); h != nil {
		(*h).ServeHTTP(w, r)
		return
	}

	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	// Report the node as healthy, so that a supervisor does not restart it while it is waiting to
	// finish startup.
	if r.URL.Path == "/healthz" {
		fmt.Fprintln(w, "ok")
		return
	}

	w.Header().Set("Retry-After", "2")
	w.WriteHeader(http.StatusServiceUnavailable)
	fmt.Fprintf(w, "this mirror is starting: %s\n", api.PublicState(p.state()))
	if s := p.lastError.Load(); s != nil {
		fmt.Fprintf(w, "last: %s\n", api.PublicState(*s))
	}
}

// MaxConnections returns wanted, or less if the limit of open files is too low for it.
func MaxConnections(wanted int, log *slog.Logger) int {
	files, ok := maxOpenFiles()
	if !ok || uint64(wanted) <= connectionsFor(files) {
		return wanted
	}

	limit := int(connectionsFor(files))
	log.Warn("fewer connections than --max-connections: the limit of open files (ulimit -n) is too low",
		"wanted", wanted, "connections", limit, "files", files)
	return limit
}

// connectionsFor returns how many connections fit a limit of open files. The store keeps its
// directories open. A quarter of the rest is for stored files, and for connections to upstreams.
func connectionsFor(files uint64) uint64 {
	directories := min(store.Shards, files/4*3) // a small store also works under a tiny limit
	return (files - directories) / 4 * 3
}
