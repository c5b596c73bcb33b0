package mirror

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
)

// httpBuffer is the size of the write buffer of net/http. A longer answer takes two writes, and
// each wakes the client. For a tile or a small zip, the second write is a large part of the cost.
const httpBuffer = 4 << 10

// GatherWrites returns a listener on whose connections a [Mirror] sends an answer from memory with
// one system call. It is for HTTP/1 without TLS. The server's ConnContext must call [WithConn].
func GatherWrites(ln net.Listener) net.Listener { return gatherListener{ln} }

type gatherListener struct{ net.Listener }

func (l gatherListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if tcp, ok := conn.(*net.TCPConn); ok {
		return &gatherConn{TCPConn: tcp}, err
	}
	return conn, err
}

type connKey struct{}

// WithConn returns the context for the requests of conn.
func WithConn(ctx context.Context, conn net.Conn) context.Context {
	if c, ok := conn.(*gatherConn); ok {
		return context.WithValue(ctx, connKey{}, c)
	}
	return ctx
}

// gatherConn keeps the methods of its TCP connection, so that files still go by sendfile. Its
// fields belong to the goroutine that answers the request.
type gatherConn struct {
	*net.TCPConn
	buffer *[httpBuffer]byte // the memory of held; nil outside of writeGathered
	held   []byte            // accepted by Write, and not sent yet
}

// gatherBuffers are shared, so that idle connections have no buffer.
var gatherBuffers = sync.Pool{New: func() any { return new([httpBuffer]byte) }}

// writeGathered writes p to w, the answer to r. When it returns, the connection holds back no
// bytes.
func writeGathered(r *http.Request, w io.Writer, p []byte) (int, error) {
	c, ok := r.Context().Value(connKey{}).(*gatherConn)
	if !ok || r.RequestURI == "" { // a handler's own request does not own the connection
		return w.Write(p)
	}

	c.buffer = gatherBuffers.Get().(*[httpBuffer]byte)
	n, err := w.Write(p)
	if c.held != nil {
		if _, failed := c.Write(nil); failed != nil {
			n, err = 0, failed
			_ = c.Close() // net/http counts these bytes as sent, and must send nothing after the gap
		}
	}

	gatherBuffers.Put(c.buffer)
	c.buffer = nil
	return n, err
}

func (c *gatherConn) Write(p []byte) (int, error) {
	switch {
	case c.held != nil:
		held := c.held
		c.held = nil
		n, err := (&net.Buffers{held, p}).WriteTo(c.TCPConn)
		return max(int(n)-len(held), 0), err
	case c.buffer != nil && len(p) <= httpBuffer:
		c.held = append(c.buffer[:0], p...)
		return len(p), nil
	}
	return c.TCPConn.Write(p)
}
