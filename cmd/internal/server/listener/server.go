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

	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

const (
	// pauseTime limits how long the server stops accepting while running requests finish. It is
	// short because queued connections must also wait for the next process to start, and the go
	// command abandons a TLS handshake after 10 s.
	pauseTime = 3 * time.Second

	// firstRequestWait is how long shutdown waits for a new connection to complete its first
	// request.
	firstRequestWait = 1500 * time.Millisecond
	// queueTime applies if running requests outlast pauseTime. [Server.HandOver] then resumes
	// accepting for at least this long, to serve the connections that have queued up.
	queueTime = 500 * time.Millisecond
)

// Server serves HTTP on a Socket.
type Server struct {
	Socket   *Socket
	Listener net.Listener // wraps Socket
	// New creates an HTTP server, whose ConnState hook must be set. If its TLSConfig is set, it
	// serves TLS.
	New    func() *http.Server
	Failed func(error) // called if Accept fails permanently

	// generations lists the HTTP servers started so far. Only the last one may still be accepting
	// connections.
	generations []*generation
}

// generation is one of the successive HTTP servers on the socket. Only Shutdown closes HTTP/2
// connections without losing requests, and a server cannot be reused after it, so resuming requires
// a new one.
type generation struct {
	*http.Server
	paused chan struct{} // closed when this server stops accepting connections
	drain  stall.Drain

	mu sync.Mutex
	// fresh holds the connections that have not completed their first request yet. It is guarded by
	// mu.
	fresh map[net.Conn]http.ConnState
}

// Start begins accepting connections in the background. The methods of s must not be called
// concurrently.
func (s *Server) Start() {
	g := &generation{Server: s.New(), paused: make(chan struct{}), fresh: map[net.Conn]http.ConnState{}}
	g.drain.Unacked = unacked
	next := g.ConnState
	g.ConnState = func(conn net.Conn, state http.ConnState) {
		if c, ok := accepted(conn).(interface{ Join(*stall.Drain) }); ok && state == http.StateNew {
			c.Join(&g.drain)
		}
		g.trackState(conn, state)
		next(conn, state)
	}
	s.generations = append(s.generations, g)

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

func (g *generation) trackState(conn net.Conn, state http.ConnState) {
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

// finish gracefully shuts down a server that has stopped accepting. Each connection is closed once
// its client has all responses.
func (g *generation) finish(ctx context.Context) error {
	// Give new connections time to complete their first request. Shutdown would drop that request,
	// and clients retry automatically only on a connection that they have used before.
	for until := time.Now().Add(firstRequestWait); g.hasFresh() && time.Now().Before(until); {
		if !task.Sleep(ctx, 5*time.Millisecond) {
			break
		}
	}

	// Close connections that never sent a request. Otherwise Shutdown would wait 5 s for them.
	g.closeUnused()
	g.drain.Active.Store(true)
	err := g.Shutdown(ctx)
	for err == nil && g.drain.Open.Load() > 0 {
		task.Sleep(ctx, 5*time.Millisecond)
		err = ctx.Err()
	}
	return err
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

// HandOver drains all connections but leaves the port open for the next process. It gives up when
// ctx is done. Once it returns nil, new connections wait in the socket's listen queue.
//
// It stops accepting, and waits briefly for running requests to finish. If they take longer, it
// resumes accepting until they are done, and then tries again.
func (s *Server) HandOver(ctx context.Context) error {
	for {
		g := s.generations[len(s.generations)-1]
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
		task.Sleep(ctx, queueTime)
		if err := <-finished; err != nil {
			return err
		}
	}
}

// Shutdown closes the port, unless systemd holds it open. It then waits until the running requests
// finish or ctx is done.
func (s *Server) Shutdown(ctx context.Context) error {
	s.Socket.Release()

	var errs []error
	for _, g := range slices.Backward(s.generations) {
		<-g.paused
		errs = append(errs, g.finish(ctx))
	}
	return errors.Join(errs...)
}

// Close is like Shutdown, but closes all connections immediately.
func (s *Server) Close() error {
	s.Socket.Release()

	var errs []error
	for _, g := range s.generations {
		g.drain.Active.Store(false)
		errs = append(errs, g.Close())
		<-g.paused
	}
	return errors.Join(errs...)
}
