// Package listener is the client port of a node: its listener, TLS, path prefixes, and its answers
// while the node starts. The route table is in package server.
package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/artifact"
)

// Port is the handler of the client port. Until [Port.Open] is called, it answers 503 and says what
// the node is waiting for. The zero value is ready to use.
type Port struct {
	handler   atomic.Pointer[http.Handler]
	waitsFor  atomic.Pointer[string]
	lastError atomic.Pointer[string]
}

// Open passes all further requests to h.
func (p *Port) Open(h http.Handler) { p.handler.Store(&h) }

// IsOpen reports whether Open was called.
func (p *Port) IsOpen() bool { return p.handler.Load() != nil }

// Waiting tells clients and systemd that the node waits for other nodes, and why.
func (p *Port) Waiting(format string, args ...any) {
	s := fmt.Sprintf(format, args...)
	runfile.NotifyStarted("not ready: " + s)
	p.waitsFor.Store(&s)
	p.lastError.Store(nil)
}

// SetLastError tells clients why the current wait has not ended.
func (p *Port) SetLastError(err error) {
	s := err.Error()
	p.lastError.Store(&s)
}

// Starting returns the reason why the node waits, or "" if Open was called.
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

func (p *Port) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h := p.handler.Load(); h != nil {
		(*h).ServeHTTP(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if r.URL.Path == "/healthz" { // a supervisor must not restart a node that waits
		fmt.Fprintln(w, "ok")
		return
	}
	w.Header().Set("Retry-After", "2")
	w.WriteHeader(http.StatusServiceUnavailable)
	fmt.Fprintf(w, "this mirror is starting: %s\n", PublicText(p.state()))
	if s := p.lastError.Load(); s != nil {
		fmt.Fprintf(w, "last: %s\n", PublicText(*s))
	}
}

// PublicText returns the state of a node in a form that every client may read: at most 420 bytes,
// without addresses or file names. It returns "" for "ok".
func PublicText(s string) string {
	if s == "ok" || s == "" {
		return ""
	}
	return artifact.PublicText(errors.New(s), 420)
}

// Listen opens the client port.
func Listen(ctx context.Context, addr string) (net.Listener, error) {
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("--listen %s: another process uses this address; stop it or choose another one", addr)
	}
	if err != nil {
		return nil, fmt.Errorf("--listen %s: %w", addr, err)
	}
	return ln, nil
}

// MaxConnections lowers wanted to three quarters of the limit of open files, if necessary. The rest
// is for stored files and for connections to upstreams.
func MaxConnections(wanted int, log *slog.Logger) int {
	files, ok := maxOpenFiles()
	if !ok || uint64(wanted) <= files/4*3 {
		return wanted
	}
	most := int(files / 4 * 3)
	log.Warn("fewer connections than --max-connections: the limit of open files (ulimit -n) is too low", "wanted", wanted, "connections", most, "files", files)
	return most
}
