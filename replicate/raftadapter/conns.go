package raftadapter

import (
	"fmt"
	"net"
	"sync"
)

// Conns tracks raft's connections, so that the node can close them without raft's help. This
// is the only way to stop a leader's heartbeats while its main goroutine is stuck in disk I/O.
type Conns struct {
	mu     sync.Mutex
	conns  map[*trackedConn]bool // guarded by mu
	closed bool                  // guarded by mu; new connections are refused permanently
	pauses int                   // number of Pause calls not yet matched by Resume; guarded by mu
}

var errPaused = fmt.Errorf("this node has paused its Raft connections: %w", net.ErrClosed)

// add starts tracking c, and returns the connection to use in its place. While new connections are
// being refused, it closes c and returns an error.
func (o *Conns) add(c net.Conn) (net.Conn, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed || o.pauses > 0 {
		_ = c.Close() // nothing was sent yet, so the error does not matter
		if o.closed {
			return nil, net.ErrClosed
		}
		return nil, errPaused
	}

	if o.conns == nil {
		o.conns = make(map[*trackedConn]bool)
	}
	out := &trackedConn{Conn: c, tracker: o}
	o.conns[out] = true
	return out, nil
}

// Close closes all connections and refuses new ones.
func (o *Conns) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.closeAll()
}

// Pause closes all connections and refuses new ones, until a matching call to Resume.
func (o *Conns) Pause() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pauses++
	o.closeAll()
}

// Resume undoes one call to Pause.
func (o *Conns) Resume() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pauses--
}

// Paused reports whether a call to Pause is still in effect.
func (o *Conns) Paused() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.pauses > 0
}

// closeAll closes all connections. The caller holds mu.
func (o *Conns) closeAll() {
	for c := range o.conns {
		_ = c.Conn.Close()
	}
	o.conns = nil
}

type trackedConn struct {
	net.Conn
	tracker *Conns
}

func (c *trackedConn) Close() error {
	c.tracker.mu.Lock()
	delete(c.tracker.conns, c)
	c.tracker.mu.Unlock()
	return c.Conn.Close()
}
