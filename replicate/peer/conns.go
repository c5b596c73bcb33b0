package peer

import (
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// conn is a TCP connection in the link's connTable.
type conn struct {
	net.Conn
	link         *Link
	stallTimeout time.Duration // how long a bulk transfer may make no progress; 0 means no limit
	transfers    atomic.Int32  // bulk requests that use the connection; 0 while it is in the pool
	once         sync.Once

	// uncounted is the number of bytes received before the sender's zone was known.
	uncounted atomic.Int64
	// counter points to the total of bytes received from the sender's zone. It is nil until the
	// sender has identified itself.
	counter atomic.Pointer[atomic.Int64]

	peer      string      // key in connTable.perPeer, "certificate name@host"; guarded by connTable.mu
	node      string      // id of the node at the other end, if known; guarded by connTable.mu
	overLimit atomic.Bool // the connection exceeds maxPerPeer, so its requests are refused
}

// noStallTimeout is the value of conn.stallTimeout for connections that may stay idle.
const noStallTimeout time.Duration = 0

func (c *conn) Close() error {
	c.once.Do(func() { c.link.conns.remove(c) })
	return c.Conn.Close()
}

// Read extends both the read and the write deadline of a bulk transfer, and so does Write.
// Otherwise the read that waits for the response would time out during a long upload.
func (c *conn) Read(b []byte) (int, error) {
	for {
		if c.stallTimeout > 0 {
			c.SetDeadline(time.Now().Add(c.stallTimeout))
		}
		n, err := c.Conn.Read(b)
		c.countReceived(n)

		// net/http also reads from the connections in its pool, where silence is no stall.
		isPooled := c.stallTimeout > 0 && c.transfers.Load() == 0
		if n > 0 || !isPooled || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

func (c *conn) Write(b []byte) (int, error) {
	if c.stallTimeout > 0 {
		c.SetDeadline(time.Now().Add(c.stallTimeout))
	}
	return c.Conn.Write(b)
}

// connTable tracks all open connections of a Link, incoming and outgoing, and enforces the
// connection limits.
type connTable struct {
	mu      sync.Mutex // guards all fields
	stopped bool
	all     map[*conn]struct{}
	pending []*conn        // incoming connections still in the handshake, oldest first
	perPeer map[string]int // the number of connections, by certificate name and host
}

// addIncoming registers an accepted connection, whose handshake is about to begin. It returns false
// if the table is stopped or full.
func (t *connTable) addIncoming(c *conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopped || len(t.all) >= maxConns {
		return false
	}

	t.all[c] = struct{}{}
	t.pending = append(t.pending, c)
	return true
}

// addOutgoing registers a dialed connection, even if the table is full. It returns false if the
// table is stopped.
func (t *connTable) addOutgoing(c *conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopped {
		return false
	}

	t.all[c] = struct{}{}
	return true
}

func (t *connTable) remove(c *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()

	delete(t.all, c)
	t.pending = slices.DeleteFunc(t.pending, func(p *conn) bool { return p == c })
	if c.peer != "" {
		t.perPeer[c.peer]--
		if t.perPeer[c.peer] == 0 {
			delete(t.perPeer, c.peer)
		}
		c.peer = ""
	}
}

// markEstablished records that c has completed its handshake. node is the id of the node at the
// other end, or "" if unknown.
func (t *connTable) markEstablished(c *conn, node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pending = slices.DeleteFunc(t.pending, func(p *conn) bool { return p == c })
	c.node = node
}

// handshakeToAbort returns the connection with the oldest unfinished handshake if too many are in
// progress, and otherwise nil.
func (t *connTable) handshakeToAbort() *conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) <= maxHandshakes {
		return nil
	}
	return t.pending[0]
}

// countPeer counts a connection towards the limit for its remote host and certificate name, and
// reports whether that limit is now exceeded.
func (t *connTable) countPeer(c *conn, name string) (busy bool) {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.all[c]; !ok {
		return true // the connection has already been closed
	}

	c.peer = name + "@" + host
	t.perPeer[c.peer]++
	c.overLimit.Store(t.perPeer[c.peer] > maxPerPeer)
	return c.overLimit.Load()
}

func (t *connTable) len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.all)
}

// stop makes the table reject new connections. It returns false if the table was already stopped.
func (t *connTable) stop() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.stopped
	t.stopped = true
	return !was
}

// closeIf closes the matching connections. It calls the predicate with mu held.
func (t *connTable) closeIf(match func(*conn) bool) {
	t.mu.Lock()
	conns := slices.DeleteFunc(slices.Collect(maps.Keys(t.all)), func(c *conn) bool { return !match(c) })
	t.mu.Unlock()
	for _, c := range conns {
		c.Close()
	}
}
