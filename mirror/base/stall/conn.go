package stall

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// retryEvery is how often a blocked write is tried again. The kernel wakes a writer only when a
// third of the send buffer is free, which can take a slow client many minutes. A new write
// succeeds as soon as any of it is free.
const retryEvery = time.Second

// idleAfter is the pause between writes after which a new transfer begins.
const idleAfter = 5 * time.Second

// Conn is a connection to a client. Once the client has stalled, all writes fail with an [*Error].
// It belongs below TLS, which cannot continue a write after a timeout. Writes must not be concurrent.
type Conn struct {
	net.Conn
	streams atomic.Int64 // the open HTTP/2 responses
	drain   *Drain
	heard   atomic.Bool // the client has sent bytes during the drain
	closed  atomic.Bool

	mu       sync.Mutex // guards the fields below
	meter    Meter
	deadline time.Time     // the caller's write deadline, or zero
	retryAt  time.Time     // the end of the running attempt to write, or zero
	busy     time.Duration // the total time spent in writes
	lastEnd  time.Time     // of the last attempt
	stalled  error
	recent   recentBytes
}

// NewConn applies the rule to the writes to conn.
func NewConn(conn net.Conn) *Conn { return &Conn{Conn: conn, drain: new(Drain)} }

type connKey struct{}

// WithConn attaches c to ctx. [WatchStreams] needs it in the server's ConnContext hook.
func WithConn(ctx context.Context, c *Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

func (c *Conn) Write(p []byte) (int, error) {
	n, err := c.send(func() (int64, error) {
		n, err := c.Conn.Write(p)
		p = p[n:]
		return int64(n), err
	})
	return int(n), err
}

// WriteBuffers writes several buffers, with one system call if possible.
func (c *Conn) WriteBuffers(buffers net.Buffers) (int64, error) {
	return c.send(func() (int64, error) { return buffers.WriteTo(c.Conn) })
}

// file is the part of [os.File] that Conn needs for sendfile.
type file interface {
	io.Seeker
	syscall.Conn
}

// ReadFrom uses sendfile for a file inside an [io.LimitedReader], which is how net/http passes it.
func (c *Conn) ReadFrom(src io.Reader) (int64, error) {
	if part, ok := src.(*io.LimitedReader); ok {
		if f, ok := part.R.(file); ok {
			return c.sendFile(part, f)
		}
	}
	return io.Copy(struct{ io.Writer }{c}, src)
}

func (c *Conn) sendFile(part *io.LimitedReader, f file) (int64, error) {
	return c.send(func() (int64, error) {
		size := part.N
		n, err := io.Copy(c.Conn, part)

		// Where sendfile is not available, an interrupted copy has read more than it has sent.
		if unsent := size - part.N - n; unsent > 0 {
			part.N += unsent
			if _, err := f.Seek(-unsent, io.SeekCurrent); err != nil {
				return n, err
			}
		}
		return n, err
	})
}

// send calls write again after each timeout. Each call must continue where the last one ended.
func (c *Conn) send(write func() (int64, error)) (total int64, err error) {
	for {
		start := time.Now()
		if err := c.beginAttempt(start); err != nil {
			return total, err
		}

		n, err := write()
		total += n
		c.endAttempt(n, start)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return total, err
		}
	}
}

func (c *Conn) beginAttempt(now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.stalled != nil {
		return c.stalled
	}
	if !c.deadline.IsZero() && !now.Before(c.deadline) {
		return os.ErrDeadlineExceeded
	}

	c.retryAt = now.Add(retryEvery)
	return c.applyDeadline()
}

func (c *Conn) endAttempt(n int64, start time.Time) {
	took := time.Since(start)
	c.mu.Lock()
	defer c.mu.Unlock()

	if start.Sub(c.lastEnd) > idleAfter {
		c.meter = Meter{}
	}
	c.retryAt, c.lastEnd = time.Time{}, start.Add(took)
	c.busy += took
	c.recent.add(n, start)
	c.meter.Add(n, min(took, retryEvery)) // any further time went to this node's disk or CPU
	c.stalled = c.meter.readerErr(c.IsDraining())
}

// SetWriteDeadline sets a deadline that holds whatever progress the client makes.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.deadline = t
	if c.retryAt.IsZero() {
		return nil
	}
	return c.applyDeadline()
}

// SetDeadline implements [net.Conn].
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// applyDeadline sets the deadline of the running attempt. The caller holds mu.
func (c *Conn) applyDeadline() error {
	if !c.deadline.IsZero() && c.deadline.Before(c.retryAt) {
		return c.Conn.SetWriteDeadline(c.deadline)
	}
	return c.Conn.SetWriteDeadline(c.retryAt)
}

// CloseWrite half-closes the connection, if it supports that.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// err returns an [*Error] if the client has stalled.
func (c *Conn) err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stalled
}

func (c *Conn) busyTime() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.busy
}

// rate returns about how many bytes the connection has taken in the last second.
func (c *Conn) rate() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.recent.advance(time.Now())
	return max(c.recent.current, c.recent.previous)
}

// recentBytes counts the bytes of the current and the previous second.
type recentBytes struct {
	start             time.Time // of the current second
	current, previous int64
}

func (r *recentBytes) add(n int64, now time.Time) {
	r.advance(now)
	r.current += n
}

func (r *recentBytes) advance(now time.Time) {
	switch age := now.Sub(r.start); {
	case age >= 2*time.Second:
		*r = recentBytes{start: now}
	case age >= time.Second:
		*r = recentBytes{start: now, previous: r.current}
	}
}
