package listener

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

const (
	// pauseTime limits how long the server stops accepting while running requests finish. It is
	// short because queued connections must also wait for the next process to start, and the go
	// command abandons a TLS handshake after 10 s.
	pauseTime = 3 * time.Second

	firstRequestWait = 1500 * time.Millisecond // for a client that has just connected
	queueTime        = 500 * time.Millisecond  // the least time between two pauses
)

// Server serves HTTP on a Socket.
type Server struct {
	Socket   *Socket
	Listener net.Listener        // wraps Socket
	New      func() *http.Server // its ConnState must be set; with a TLSConfig, it serves TLS
	Failed   func(error)         // called if Accept fails permanently

	all []*generation // the last one accepts, unless it is paused
}

// generation is one of the successive HTTP servers on the socket. Only Shutdown closes HTTP/2
// connections without losing requests, and a server cannot be reused after it, so resuming requires
// a new one.
type generation struct {
	*http.Server
	paused chan struct{} // closed when it accepts no more connections

	mu    sync.Mutex
	fresh map[net.Conn]http.ConnState // guarded by mu; connections that have had no answer yet
}

// Start begins to accept connections. The methods of s must not be called concurrently.
func (s *Server) Start() {
	g := &generation{Server: s.New(), paused: make(chan struct{}), fresh: map[net.Conn]http.ConnState{}}
	next := g.ConnState
	g.ConnState = func(conn net.Conn, state http.ConnState) {
		g.note(conn, state)
		next(conn, state)
	}
	s.all = append(s.all, g)

	s.Socket.Reopen()
	go func() {
		defer close(g.paused)
		if err := g.serve(s.Listener); !errors.Is(err, net.ErrClosed) && !errors.Is(err, http.ErrServerClosed) {
			s.Failed(err)
		}
	}()
}

func (g *generation) serve(ln net.Listener) error {
	if g.TLSConfig == nil {
		return g.Serve(ln)
	}
	return g.ServeTLS(ln, "", "")
}

func (g *generation) note(conn net.Conn, state http.ConnState) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if _, isFresh := g.fresh[conn]; state == http.StateNew || state == http.StateActive && isFresh {
		g.fresh[conn] = state
	} else {
		delete(g.fresh, conn)
	}
}

func (g *generation) hasFresh() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.fresh) > 0
}

// finish ends the connections of a paused generation, each after its running requests.
func (g *generation) finish(ctx context.Context) error {
	// Give new connections time to complete their first request. Shutdown would drop it, and
	// clients retry automatically only on a connection that they have used before.
	for until := time.Now().Add(firstRequestWait); g.hasFresh() && time.Now().Before(until); {
		if !artifact.Sleep(ctx, 5*time.Millisecond) {
			break
		}
	}

	g.closeUnused() // Shutdown would wait 5 s for them
	return g.Shutdown(ctx)
}

func (g *generation) closeUnused() {
	g.mu.Lock()
	fresh := maps.Clone(g.fresh)
	g.mu.Unlock()

	for conn, state := range fresh {
		if state == http.StateNew {
			_ = conn.Close()
		}
	}
}

// HandOver serves until no connection is left, or ctx ends. After it has returned nil, new
// connections wait in the queue of the socket, for the next process.
//
// It pauses, and gives the running requests a short time. If they need longer, it serves new
// connections until these requests have ended, and then pauses again.
func (s *Server) HandOver(ctx context.Context) error {
	for {
		g := s.all[len(s.all)-1]
		_ = s.Socket.Close()
		<-g.paused

		finished := make(chan error, 1)
		go func() { finished <- g.finish(ctx) }()
		select {
		case err := <-finished:
			return err
		case <-time.After(pauseTime):
		}

		s.Start()
		artifact.Sleep(ctx, queueTime)
		if err := <-finished; err != nil {
			return err
		}
	}
}

// Shutdown closes the port, unless systemd keeps it. It then waits for the running requests, until
// ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	s.Socket.Release()

	var errs []error
	for _, g := range slices.Backward(s.all) {
		errs = append(errs, g.Shutdown(ctx))
		<-g.paused
	}
	return errors.Join(errs...)
}

// Close closes the port like Shutdown, and all connections.
func (s *Server) Close() error {
	s.Socket.Release()

	var errs []error
	for _, g := range s.all {
		errs = append(errs, g.Close())
		<-g.paused
	}
	return errors.Join(errs...)
}
