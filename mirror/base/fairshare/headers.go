package fairshare

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// A request header with many short fields costs net/http 18 times its size in memory, and net/http
// does not limit the number of fields. So Conns limits the bytes received for incomplete headers.
// It cannot count the fields themselves, because the connection may be encrypted.
const (
	// freeHeader is how many header bytes every connection may send before they count toward
	// headerBytes. It is enough for a TLS handshake and a normal request.
	freeHeader = 4 << 10
	// headerBytes is the budget, shared by all connections, for header bytes beyond freeHeader.
	headerBytes = 2 << 20
	maxFields   = 200 // maximum number of header fields in a request
)

// meteredConn counts the bytes of an incoming request header, so that Conns can close connections
// whose headers use too much memory.
type meteredConn struct {
	net.Conn
	conns     *Conns
	active    atomic.Bool  // true while the server is handling a request on this connection
	bytesRead atomic.Int64 // bytes received for the next request so far
}

func (m *meteredConn) Read(p []byte) (int, error) {
	n, err := m.Conn.Read(p)
	if n > 0 && !m.active.Load() {
		if read := m.bytesRead.Add(int64(n)); read > freeHeader {
			for _, victim := range m.conns.chargeHeader(m, read-freeHeader) {
				m.conns.evicted.Inc()
				_ = victim.Close() // net/http reports the closed connection to Conns.State
			}
		}
	}
	return n, err
}

// ReadFrom forwards to the underlying connection, so that net/http can still use sendfile.
func (m *meteredConn) ReadFrom(r io.Reader) (int64, error) {
	if c, ok := m.Conn.(io.ReaderFrom); ok {
		return c.ReadFrom(r)
	}
	return io.Copy(m.Conn, r)
}

// CloseWrite forwards to the underlying connection. net/http half-closes a connection first, so
// that the client can read the last response before a TCP reset discards it.
func (m *meteredConn) CloseWrite() error {
	if c, ok := m.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}

// Accepted unwraps a connection from [Conns], and returns the one from the underlying listener.
func Accepted(conn net.Conn) net.Conn {
	if m, ok := conn.(*meteredConn); ok {
		return m.Conn
	}
	return conn
}

// chargeHeader records by how many bytes a connection's incomplete request header exceeds
// freeHeader. While the total exceeds headerBytes, it evicts the connection with the largest
// header. The caller must close the returned connections.
func (c *Conns) chargeHeader(conn net.Conn, bytes int64) (victims []net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()

	entry := c.all[conn]
	if entry == nil || entry.idleElem == nil {
		return nil
	}

	c.headerTotal += bytes - c.headers[entry]
	c.headers[entry] = bytes

	for c.headerTotal > headerBytes {
		longest := entry
		for other, n := range c.headers {
			if n > c.headers[longest] {
				longest = other
			}
		}
		c.unregister(longest)
		victims = append(victims, longest.Conn)
	}

	return victims
}

// endHeader removes a connection's header bytes from the total. The caller holds mu.
func (c *Conns) endHeader(entry *connection) {
	c.headerTotal -= c.headers[entry]
	delete(c.headers, entry)
}

// LimitFields rejects a request that has more than maxFields header fields. The parsed fields would
// otherwise occupy memory for as long as the request is being handled.
func LimitFields(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(r.Header) <= maxFields {
			next.ServeHTTP(w, r)
			return
		}

		w.Header().Set("Connection", "close")
		_ = http.NewResponseController(w).SetReadDeadline(time.Now()) // the server must not wait for a body
		text := fmt.Sprintf("the request has more than %d header fields", maxFields)
		http.Error(w, text, http.StatusRequestHeaderFieldsTooLarge)
	})
}
