package memnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// conn is one end of a connection.
type conn struct {
	host          *Host
	peer          *conn
	dialed        bool // this end opened the connection
	in, out       *stream
	local, remote address
}

func (c *conn) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}

	n, err := c.in.read(p)
	if err != nil && err != io.EOF {
		err = c.opError("read", err)
	}
	return n, err
}

func (c *conn) Write(p []byte) (written int, err error) {
	for {
		n, err := c.awaitRoom(len(p) - written)
		if err != nil {
			return written, c.opError("write", err)
		}
		if n > 0 {
			c.out.send(bytes.Clone(p[written : written+n]))
		}
		if written += n; written == len(p) {
			return written, nil
		}
	}
}

// awaitRoom blocks until the window has room, and returns how many of size bytes fit.
func (c *conn) awaitRoom(size int) (int, error) {
	for {
		n, w, err := c.out.room(size)
		if err := c.in.failure(); err != nil {
			return 0, err
		}
		if n > 0 || size == 0 || err != nil {
			return n, err
		}
		w.wait()
	}
}

func (c *conn) Close() error {
	c.in.fail(net.ErrClosed)
	c.out.send(nil)

	n := c.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.conns, c)
	return nil
}

func (c *conn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.update(func() { c.in.readDeadline = t })
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.update(func() { c.out.writeDeadline = t })
	return nil
}

// stream is one direction of a connection.
type stream struct {
	net  *Network
	link Link

	mu      sync.Mutex
	changed chan struct{} // closed by the next change; guarded by mu, like all fields below
	queue   []packet
	unread  int   // bytes in queue
	ended   bool  // the writer has closed
	muted   bool  // the writer is dead: nothing more arrives
	err     error // of the reader
	passage passage

	readDeadline, writeDeadline time.Time
}

type packet struct {
	arrival time.Time
	data    []byte // nil: end of the stream
}

// update calls change with mu held, and wakes the reader and the writer.
func (s *stream) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.wake()
}

// wake ends all waits. The caller holds mu.
func (s *stream) wake() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// fail makes all reads fail, even if data has arrived.
func (s *stream) fail(err error) {
	s.update(func() {
		if s.err == nil {
			s.err = err
		}
	})
}

func (s *stream) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

func (s *stream) mute() { s.update(func() { s.muted = true }) }

// room returns how many of size bytes fit into the window, or what to wait for.
func (s *stream) room(size int) (int, waiter, error) {
	window := s.net.window(s.link, size)
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case hasPassed(s.writeDeadline):
		return 0, waiter{}, os.ErrDeadlineExceeded
	case window == 0:
		return size, waiter{}, nil
	case s.unread < window:
		return min(size, window-s.unread), waiter{}, nil
	case s.err != nil:
		return 0, waiter{}, syscall.EPIPE
	}
	return 0, s.waiter(s.writeDeadline), nil
}

func (s *stream) send(data []byte) {
	arrival := time.Now().Add(s.net.latency(s.link))
	s.update(func() {
		if !s.muted && !s.ended {
			s.queue = append(s.queue, packet{arrival, data})
			s.unread += len(data)
			s.ended = data == nil
		}
	})
}

func (s *stream) read(p []byte) (int, error) {
	for {
		n, w, err := s.take(p)
		if n > 0 || err != nil {
			return n, err
		}
		w.wait()
	}
}

// take returns the data that has arrived, or what to wait for.
func (s *stream) take(p []byte) (int, waiter, error) {
	// Both locks are held, so that a link cannot reopen between the check and the wait.
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()

	switch mtu := s.net.mtu[s.link]; {
	case s.err != nil:
		return 0, waiter{}, s.err
	case hasPassed(s.readDeadline):
		return 0, waiter{}, os.ErrDeadlineExceeded
	case len(s.queue) == 0, s.net.cut[s.link], mtu > 0 && len(s.queue[0].data) > mtu:
		return 0, s.waiter(s.readDeadline), nil
	}

	first := &s.queue[0]
	switch {
	case !hasPassed(first.arrival):
		return 0, s.waiter(s.readDeadline, first.arrival), nil
	case first.data == nil:
		return 0, waiter{}, io.EOF
	}

	n, w, err := s.net.bottlenecks[s.link].admit(s, min(len(p), len(first.data)))
	if n == 0 {
		return 0, w, err
	}

	copy(p, first.data[:n])
	if first.data = first.data[n:]; len(first.data) == 0 {
		s.queue[0] = packet{}
		s.queue = s.queue[1:]
	}
	s.unread -= n
	s.wake()
	return n, waiter{}, nil
}

func hasPassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// waiter waits for the next change of a stream.
type waiter struct {
	changed <-chan struct{}
	until   time.Time // zero: no limit
}

// waiter returns a waiter that also ends at the earliest of the times that are not zero. The caller
// holds mu.
func (s *stream) waiter(times ...time.Time) waiter {
	if s.changed == nil {
		s.changed = make(chan struct{})
	}

	w := waiter{changed: s.changed}
	for _, t := range times {
		if !t.IsZero() && (w.until.IsZero() || t.Before(w.until)) {
			w.until = t
		}
	}
	return w
}

func (w waiter) wait() {
	if w.until.IsZero() {
		<-w.changed
		return
	}

	timer := time.NewTimer(time.Until(w.until))
	defer timer.Stop()
	select {
	case <-w.changed:
	case <-timer.C:
	}
}
