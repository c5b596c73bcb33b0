package fairshare

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/report/metric"
)

// Conns is a listener that limits client connections, both in total and per address. At a limit, it
// closes the connection that has been idle longest. It picks one of the new client's own if that
// client has too many, and otherwise one from the address with the most idle connections. If none
// is idle, it refuses the new connection.
//
// Closing an idle connection is safe, because HTTP clients must expect it (RFC 9112 section 9.3.1).
type Conns struct {
	net.Listener
	max, perClient int

	// Proxies are exempt from the limit per address. Set the field before the first Accept.
	Proxies Proxies

	open    prometheus.Gauge
	evicted prometheus.Counter
	refused prometheus.Counter

	mu          sync.Mutex // guards the fields below, and those of each client and connection
	all         map[net.Conn]*connection
	clients     map[netip.Addr]*client
	headers     map[*connection]int64 // by how many bytes each incomplete header exceeds freeHeader
	headerTotal int64                 // the sum of the values in headers
}

// client holds the connections of one address.
type client struct {
	open    int
	waiting list.List // the client's idle connections, starting with the one idle longest
}

type connection struct {
	net.Conn
	addr netip.Addr
	// waiting is this connection's element in the client's list of idle connections. It is nil
	// while a request is being served.
	waiting *list.Element
}

// NewConns wraps ln to limit the number of open connections. The caller must install [Conns.State]
// as the HTTP server's ConnState hook.
func NewConns(ln net.Listener, max, perClient int, reg prometheus.Registerer) *Conns {
	c := &Conns{
		Listener:  ln,
		max:       max,
		perClient: perClient,
		all:       make(map[net.Conn]*connection),
		clients:   make(map[netip.Addr]*client),
		headers:   make(map[*connection]int64),
	}

	var set metric.Set
	c.open = set.Gauge("modmirror_connections_open", "Connections of clients.")
	closed := set.CounterVec("modmirror_connections_closed_total",
		"Connections closed because there were too many: idle ones, to make room (evicted), or new ones (refused).",
		"reason")
	c.evicted, c.refused = closed.WithLabelValues("evicted"), closed.WithLabelValues("refused")
	set.MustRegister(reg)
	return c
}

// Accept implements [net.Listener].
func (c *Conns) Accept() (net.Conn, error) {
	for {
		accepted, err := c.Listener.Accept()
		if err != nil {
			return nil, err
		}

		conn := &meteredConn{Conn: accepted, conns: c}
		victim, ok := c.admit(conn)
		if victim != nil {
			c.evicted.Inc()
			_ = victim.Close() // net/http reports the closed connection to Conns.State
		}
		if ok {
			return conn, nil
		}

		c.refused.Inc()
		_ = conn.Close() // the server never gets this connection, so it cannot close it
	}
}

// admit registers conn if the limits allow it. If it evicts another connection, it returns that as
// victim, and the caller must close it.
func (c *Conns) admit(conn net.Conn) (victim net.Conn, ok bool) {
	remote := conn.RemoteAddr().String()
	addr := AddrOf(remote)
	perClient := c.perClient
	if ap, err := netip.ParseAddrPort(remote); err == nil && c.Proxies.Trusts(ap.Addr()) {
		perClient = c.max
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	from := c.clients[addr]
	clientFull := from != nil && from.open >= perClient
	if clientFull || len(c.all) >= c.max {
		if clientFull {
			victim = c.evict(from)
		} else {
			victim = c.evict(c.mostIdle())
		}
		if victim == nil {
			return nil, false
		}
	}

	// Look the client up again. Its entry was deleted if we just evicted its last connection.
	from = c.clients[addr]
	if from == nil {
		from = new(client)
		c.clients[addr] = from
	}
	from.open++

	entry := &connection{Conn: conn, addr: addr}
	entry.waiting = from.waiting.PushBack(entry)
	c.all[conn] = entry
	c.open.Set(float64(len(c.all)))
	return victim, true
}

// mostIdle returns the client with the most idle connections, or nil. The caller holds mu.
func (c *Conns) mostIdle() *client {
	var most *client
	for _, cl := range c.clients {
		if cl.waiting.Len() > 0 && (most == nil || cl.waiting.Len() > most.waiting.Len()) {
			most = cl
		}
	}
	return most
}

// evict unregisters and returns the longest idle connection of cl, or nil. The caller holds mu.
func (c *Conns) evict(cl *client) net.Conn {
	if cl == nil || cl.waiting.Len() == 0 {
		return nil
	}
	entry := cl.waiting.Front().Value.(*connection)
	c.forget(entry)
	return entry.Conn
}

// forget unregisters entry. The caller holds mu.
func (c *Conns) forget(entry *connection) {
	cl := c.clients[entry.addr]
	if entry.waiting != nil {
		cl.waiting.Remove(entry.waiting)
	}
	cl.open--
	if cl.open == 0 {
		delete(c.clients, entry.addr)
	}

	c.endHeader(entry)
	delete(c.all, entry.Conn)
	c.open.Set(float64(len(c.all)))
}

// State is the server's ConnState hook.
func (c *Conns) State(conn net.Conn, s http.ConnState) {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	if m, ok := conn.(*meteredConn); ok && s != http.StateNew {
		m.active.Store(s == http.StateActive)
		m.read.Store(0)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	entry := c.all[conn]
	if entry == nil {
		return // the connection was evicted
	}

	switch s {
	case http.StateActive:
		// The server has received a complete request header, so the connection is no longer idle.
		c.endHeader(entry)
		if entry.waiting != nil {
			c.clients[entry.addr].waiting.Remove(entry.waiting)
			entry.waiting = nil
		}
	case http.StateIdle:
		c.endHeader(entry)
		if entry.waiting == nil {
			entry.waiting = c.clients[entry.addr].waiting.PushBack(entry)
		}
	case http.StateClosed, http.StateHijacked:
		c.forget(entry)
	}
}

// AddrOf returns the address that identifies the client at hostport, or zero if hostport has none.
// For IPv6 it is the /64 network, because one host owns all of it.
func AddrOf(hostport string) netip.Addr {
	ap, err := netip.ParseAddrPort(hostport)
	if err != nil {
		return netip.Addr{}
	}
	return clientOf(ap.Addr())
}

func clientOf(a netip.Addr) netip.Addr {
	a = a.Unmap().WithZone("")
	if a.Is6() {
		p, err := a.Prefix(64)
		if err != nil {
			return a
		}
		return p.Addr()
	}
	return a
}

// ForConn is the server's ConnContext hook. It sets the [Client] to the remote address.
func ForConn(ctx context.Context, conn net.Conn) context.Context {
	return For(ctx, AddrOf(conn.RemoteAddr().String()).String())
}
