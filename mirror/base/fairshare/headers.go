package fairshare

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// The HTTP server needs 18 bytes of memory for each byte of a header with many short fields, and it
// has no limit on their number. So Conns counts the bytes that arrive before a request is complete.
// These may be encrypted, so it cannot count lines.
const (
	freeHeader  = 4 << 10 // bytes that each connection may send uncounted: TLS and a normal request
	headerBytes = 2 << 20 // the limit for further bytes, of all connections together
	maxFields   = 200     // the limit for the header fields of a complete request
)

// meteredConn reports long headers to Conns.
type meteredConn struct {
	net.Conn
	conns  *Conns
	active atomic.Bool  // a request is being answered
	read   atomic.Int64 // bytes since the last request
}

func (m *meteredConn) Read(p []byte) (int, error) {
	n, err := m.Conn.Read(p)
	if n > 0 && !m.active.Load() {
		if read := m.read.Add(int64(n)); read > freeHeader {
			for _, victim := range m.conns.chargeHeader(m, read-freeHeader) {
				m.conns.evicted.Inc()
				_ = victim.Close() // the server notices, and calls State
			}
		}
	}
	return n, err
}

// ReadFrom lets the server send files without copying them.
func (m *meteredConn) ReadFrom(r io.Reader) (int64, error) {
	if c, ok := m.Conn.(io.ReaderFrom); ok {
		return c.ReadFrom(r)
	}
	return io.Copy(m.Conn, r)
}

// CloseWrite lets the server end a connection without a reset.
func (m *meteredConn) CloseWrite() error {
	if c, ok := m.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}

// Accepted returns the connection that the listener below [Conns] has accepted.
func Accepted(conn net.Conn) net.Conn {
	if m, ok := conn.(*meteredConn); ok {
		return m.Conn
	}
	return conn
}

// chargeHeader records the length of an incomplete header. While the total exceeds headerBytes, it
// evicts the connection with the longest header. The caller must close these victims.
func (c *Conns) chargeHeader(conn net.Conn, bytes int64) (victims []net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()

	entry := c.all[conn]
	if entry == nil || entry.waiting == nil {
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
		c.forget(longest)
		victims = append(victims, longest.Conn)
	}

	return victims
}

// endHeader stops counting the header of a connection. The caller holds mu.
func (c *Conns) endHeader(entry *connection) {
	c.headerTotal -= c.headers[entry]
	delete(c.headers, entry)
}

// LimitFields refuses requests with too many header fields, which hold memory while they wait.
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
