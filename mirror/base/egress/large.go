package egress

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"time"
)

// largeResponse is the size from which a response gets its HTTP/2 connection to itself.
const largeResponse = 128 << 10

type largeResponseKey struct{}

// WithLargeResponse returns a context for requests whose response may be large, and cannot be resumed.
// A [Transport] with [Options.MaxAge] treats such a response differently:
//   - Until its body is closed, silence does not end its connection. The caller must notice a stall.
//   - On a slow link, it delays all others on its HTTP/2 connection. So after 128 KiB, new requests
//     use another connection.
func WithLargeResponse(ctx context.Context) context.Context {
	return context.WithValue(ctx, largeResponseKey{}, true)
}

// largeBody is the body of a response for [WithLargeResponse].
type largeBody struct {
	io.ReadCloser
	size    int64
	onLarge func() // called after each read beyond largeResponse
	onClose func()
}

// protect implements [WithLargeResponse] for a response that arrives on conn, which belongs to pool.
func (t *Transport) protect(resp *http.Response, pool *http.Transport, conn *watchedConn) {
	conn.addLargeResponses(1)
	resp.Body = &largeBody{
		ReadCloser: resp.Body,
		onLarge: sync.OnceFunc(func() {
			if resp.ProtoMajor == 2 {
				t.renewal.replace(pool)
			}
		}),
		onClose: sync.OnceFunc(func() {
			conn.addLargeResponses(-1)
			if pool != t.failover.currentPool() {
				pool.CloseIdleConnections() // or each large response would leave one open for a minute
			}
		}),
	}
}

func (b *largeBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.size += int64(n)
	if b.size > largeResponse {
		b.onLarge()
	}
	return n, err
}

func (b *largeBody) Close() error {
	defer b.onClose()
	return b.ReadCloser.Close()
}

// watchConnections makes each connection a [watchedConn], which replaces the timeout of pings. Package
// http cannot lift that timeout for one response. It even closes a connection that delivers data, if
// the ping's answer is queued behind that data.
func (t *Transport) watchConnections() {
	const never = 24 * time.Hour // zero means 15 seconds
	t.HTTP2.PingTimeout = never

	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, host string) (net.Conn, error) {
		conn, err := dial(ctx, network, host)
		if err != nil {
			return nil, err
		}
		return &watchedConn{Conn: conn, readAt: time.Now()}, nil
	}
}

// watchedConn is a connection that fails after 10 seconds of silence, unless it carries a large response.
type watchedConn struct {
	net.Conn

	mu             sync.Mutex // guards the fields below
	readAt         time.Time  // when the last read began
	isPinged       bool       // it speaks HTTP/2, so a working host is never silent for long
	largeResponses int
}

// watchedConnOf returns the connection below all layers of TLS, or nil if that is no watchedConn.
func watchedConnOf(conn net.Conn) *watchedConn {
	if secure, ok := conn.(*tls.Conn); ok {
		return watchedConnOf(secure.NetConn())
	}
	watched, _ := conn.(*watchedConn)
	return watched
}

func (c *watchedConn) Read(p []byte) (int, error) {
	c.update(func() { c.readAt = time.Now() })
	n, err := c.Conn.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = fmt.Errorf("%w: %w", err, syscall.ETIMEDOUT) // see IsDeadConnection
	}
	return n, err
}

func (c *watchedConn) notePinged() { c.update(func() { c.isPinged = true }) }

func (c *watchedConn) addLargeResponses(n int) {
	c.update(func() {
		c.largeResponses += n
		if tcp, ok := c.Conn.(*net.TCPConn); ok {
			_ = setKernelTimeouts(tcp, c.largeResponses == 0) // it fails only for a connection that has ended
		}
	})
}

// update calls change under the lock, and then sets the deadline for reads.
func (c *watchedConn) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	if !c.isPinged {
		return
	}

	var deadline time.Time
	if c.largeResponses == 0 {
		deadline = c.readAt.Add(deadAfter)
	}
	_ = c.SetReadDeadline(deadline) // it fails only for a connection that has ended
}
