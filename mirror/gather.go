package mirror

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"

	"modmirror/mirror/base/stall"
)

// httpBuffer is the size of the write buffer in net/http. A longer response needs two writes, each
// of which wakes up the client. For a tile or a small zip, the second write accounts for much of
// the cost.
const httpBuffer = 4 << 10

// GatherWrites wraps ln so that a [Mirror] can send an in-memory response with a single system
// call, and so that writes to a stalled client fail. It is for HTTP/1 without TLS. The server's
// ConnContext must call [WithConn].
func GatherWrites(ln net.Listener) net.Listener { return gatherListener{ln} }

type gatherListener struct{ net.Listener }

func (l gatherListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &gatherConn{Conn: stall.NewConn(conn)}, nil
}

type connKey struct{}

// WithConn attaches conn to ctx if it was accepted by a [GatherWrites] listener, so that handlers
// can find it. Otherwise it returns ctx unchanged.
func WithConn(ctx context.Context, conn net.Conn) context.Context {
	if c, ok := conn.(*gatherConn); ok {
		return context.WithValue(ctx, connKey{}, c)
	}
	return ctx
}

// gatherConn combines two consecutive writes into one system call. It embeds the connection so
// that sendfile keeps working. Only the goroutine that handles the request may access its fields.
type gatherConn struct {
	*stall.Conn
	// buffer provides the storage for the unsent field. It is non-nil only during writeGathered.
	buffer *[httpBuffer]byte
	unsent []byte // data that Write has accepted but not yet sent
}

// gatherBuffers pools the write buffers, so that idle connections do not each hold a buffer.
var gatherBuffers = sync.Pool{New: func() any { return new([httpBuffer]byte) }}

// writeGathered writes p as the response to r, combining the resulting writes to the connection. It
// leaves no data buffered in the gatherConn.
func writeGathered(r *http.Request, w io.Writer, p []byte) (int, error) {
	c, ok := r.Context().Value(connKey{}).(*gatherConn)
	// A request without a RequestURI was created by a handler. It inherits the context, but must
	// not touch the connection.
	if !ok || r.RequestURI == "" {
		return w.Write(p)
	}

	c.buffer = gatherBuffers.Get().(*[httpBuffer]byte)
	n, err := w.Write(p)
	if c.unsent != nil {
		if _, flushErr := c.Write(nil); flushErr != nil {
			n, err = 0, flushErr
			// net/http believes that the buffered data was sent. Close the connection, so that the
			// client does not receive a response with bytes missing from the middle.
			_ = c.Close()
		}
	}

	gatherBuffers.Put(c.buffer)
	c.buffer = nil
	return n, err
}

func (c *gatherConn) Write(p []byte) (int, error) {
	switch {
	case c.unsent != nil:
		held := c.unsent
		c.unsent = nil
		n, err := c.WriteBuffers(net.Buffers{held, p})
		return max(int(n)-len(held), 0), err
	case c.buffer != nil && len(p) <= httpBuffer:
		c.unsent = append(c.buffer[:0], p...)
		return len(p), nil
	}
	return c.Conn.Write(p)
}
