package stall

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"
)

const (
	// drainSilence replaces readerSilence during a [Drain], because the node's port may be closed.
	drainSilence = time.Minute
	// farewellBytes exceeds the frames that end a connection, which a vanished idle client never takes.
	farewellBytes = 128
)

// Drain is the shutdown of a server. While it is active, a client may be silent for only drainSilence,
// and [Conn.Close] leaves the socket open until the client has its last bytes.
type Drain struct {
	Active  atomic.Bool
	Open    atomic.Int64       // the sockets that have joined, and are still open
	Unacked func(net.Conn) int // the bytes that the kernel has yet to deliver
}

// Join makes c a part of d. Call it before any other method.
func (c *Conn) Join(d *Drain) {
	c.drain = d
	d.Open.Add(1)
}

// IsDraining reports whether the [Drain] of c is active.
func (c *Conn) IsDraining() bool { return c.drain.Active.Load() }

func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.IsDraining() {
		c.heard.Store(true)
	}
	return n, err
}

// Close implements [net.Conn]. It does not wait for the client.
func (c *Conn) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}
	if c.IsDraining() {
		go c.linger()
		return nil
	}
	c.drain.Open.Add(-1)
	return c.Conn.Close()
}

// linger closes the socket once the client has stopped reading. An HTTP/2 client sends frames as it
// reads. A closed socket would respond with a reset, which discards the rest in the kernel or in a
// TCP proxy. So a client that has sent anything during the drain closes first.
func (c *Conn) linger() {
	defer c.drain.Open.Add(-1)
	defer c.Conn.Close()

	left, buf := c.drain.Unacked(c.Conn), make([]byte, 4<<10)
	if c.err() != nil || left <= farewellBytes && !c.heard.Load() {
		return
	}
	_ = c.CloseWrite() // the read below reports a broken connection

	for last := time.Now(); c.IsDraining() && time.Since(last) < drainSilence && (left > 0 || c.heard.Load()); {
		_ = c.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		n, err := c.Read(buf)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}

		if now := c.drain.Unacked(c.Conn); n > 0 || now < left {
			left, last = now, time.Now()
		}
	}
}
