package listener

import (
	"crypto/tls"
	"io"
	"net"
	"time"

	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/stall"
)

// plainAnswer is sent to clients that use plain HTTP. The go command prints its text.
const plainAnswer = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n" +
	"this mirror speaks TLS at this port: write https:// in place of http://, in GOPROXY and elsewhere\n"

const plainWait = time.Second

// ExplainTLS wraps the listener of a TLS server, so that plain HTTP requests get an explanation.
// It also makes writes to a stalled client fail.
func ExplainTLS(ln net.Listener) net.Listener { return tlsOnlyListener{ln} }

type tlsOnlyListener struct{ net.Listener }

func (l tlsOnlyListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &tlsOnlyConn{batchConn: batchConn{Conn: stall.NewConn(c)}}, nil
}

// tlsOnlyConn detects plain HTTP on a TLS port by the first byte received. TLS starts with the byte
// 22 (RFC 8446, section 5.1), whereas an HTTP method starts with a capital letter.
type tlsOnlyConn struct {
	batchConn
	begun bool // true once Read has inspected the first byte
}

func (c *tlsOnlyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.begun || n == 0 {
		return n, err
	}

	c.begun = true
	if b[0] < 'A' || b[0] > 'Z' {
		return n, err
	}

	// Errors are ignored, because they only mean that the client has disconnected.
	_ = c.SetDeadline(time.Now().Add(plainWait))
	if _, err := io.WriteString(c.Conn, plainAnswer); err == nil {
		// Closing with unread bytes resets the connection, and the client might then miss the
		// response. Drain the request first.
		_, _ = io.Copy(io.Discard, io.LimitReader(c.Conn, 64<<10))
	}
	return 0, io.EOF
}

// BelowTLS returns the connection on which [ExplainTLS] watches for stalls, given the one that
// the HTTP server sees. It returns nil for plain HTTP.
func BelowTLS(conn net.Conn) *stall.Conn {
	if c, ok := accepted(conn).(*tlsOnlyConn); ok {
		return c.Conn
	}
	return nil
}

// accepted returns the connection below TLS and the limits.
func accepted(conn net.Conn) net.Conn {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	return fairshare.Accepted(conn)
}
