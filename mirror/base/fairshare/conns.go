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

// Conns is a listener that limits client connections, both in total and per address. When a new
// connection exceeds a limit, Conns makes room by closing the longest-idle connection of one
// client. For the per-address limit, that is the client that is connecting. For the total limit, it
// is the client with the most idle connections. If there is no idle connection to close, Conns
// refuses the new one.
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
	open int
	idle list.List // the client's idle connections, starting with the one idle longest
}

type connection struct {
	net.Conn
	addr netip.Addr
	// idleElem is this connection's element in the client's list of idle connections. It is nil
	// while a request is being served.
	idleElem *list.Element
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
	c.open = set.Gauge("modmirror_connections_open", "Client connections.")
	closed := set.CounterVec("modmirror_connections_closed_total",
		"Connections closed because there were too many: idle ones, to make room (evicted), or new ones (refused).",
		"reason")
	c.evicted = closed.WithLabelValues("evicted")
	c.refused = closed.WithLabelValues("refused")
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
		_ = conn.Close() // the HTTP server never sees this connection, so close it here
	}
}

// admit registers conn if the limits allow it. If it evicts another connection, that connection is
// returned as victim, and the caller must close it.
func (c *Conns) admit(conn net.Conn) (victim net.Conn, ok bool) {
	remote := conn.RemoteAddr().String()
	addr := AddrOf(remote)
	perClient := c.perClient
	if ap, err := netip.ParseAddrPort(remote); err == nil && c.Proxies.Trusts(ap.Addr()) {
		perClient = c.max
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	owner := c.clients[addr]
	clientFull := owner != nil && owner.open >= perClient
	if clientFull || len(c.all) >= c.max {
		if clientFull {
			victim = c.evict(owner)
		} else {
			victim = c.evict(c.mostIdle())
		}
		if victim == nil {
			return nil, false
		}
	}

	// Look the client up again. Its entry was deleted if we just evicted its last connection.
	owner = c.clients[addr]
	if owner == nil {
		owner = new(client)
		c.clients[addr] = owner
	}
	owner.open++

	entry := &connection{Conn: conn, addr: addr}
	entry.idleElem = owner.idle.PushBack(entry)
	c.all[conn] = entry
	c.open.Set(float64(len(c.all)))
	return victim, true
}

// mostIdle returns the client with the most idle connections, or nil. The caller holds mu.
func (c *Conns) mostIdle() *client {
	var most *client
	for _, cl := range c.clients {
		if cl.idle.Len() > 0 && (most == nil || cl.idle.Len() > most.idle.Len()) {
			most = cl
		}
	}
	return most
}

// evict unregisters and returns the longest idle connection of cl, or nil. The caller holds mu.
func (c *Conns) evict(cl *client) net.Conn {
	if cl == nil || cl.idle.Len() == 0 {
		return nil
	}
	entry := cl.idle.Front().Value.(*connection)
	c.unregister(entry)
	return entry.Conn
}

// unregister stops counting a connection toward the limits, without closing it. The caller holds
// mu.
func (c *Conns) unregister(entry *connection) {
	cl := c.clients[entry.addr]
	if entry.idleElem != nil {
		cl.idle.Remove(entry.idleElem)
	}
	cl.open--
	if cl.open == 0 {
		delete(c.clients, entry.addr)
	}

	c.endHeader(entry)
	delete(c.all, entry.Conn)
	c.open.Set(float64(len(c.all)))
}

// State tracks which connections are idle, active or closed. It is the server's ConnState hook.
func (c *Conns) State(conn net.Conn, s http.ConnState) {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	if m, ok := conn.(*meteredConn); ok && s != http.StateNew {
		m.active.Store(s == http.StateActive)
		m.bytesRead.Store(0)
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
		if entry.idleElem != nil {
			c.clients[entry.addr].idle.Remove(entry.idleElem)
			entry.idleElem = nil
		}
	case http.StateIdle:
		c.endHeader(entry)
		if entry.idleElem == nil {
			entry.idleElem = c.clients[entry.addr].idle.PushBack(entry)
		}
	case http.StateClosed, http.StateHijacked:
		c.unregister(entry)
	}
}

// AddrOf returns the IP address that identifies the client at hostport, or the zero Addr if
// hostport does not parse. An IPv6 address is reduced to its /64 prefix, because a single host can
// usually use any address in that network.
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
		return netip.PrefixFrom(a, 64).Masked().Addr()
	}
	return a
}

// ForConn is the server's ConnContext hook. It sets the [Client] to the remote address.
func ForConn(ctx context.Context, conn net.Conn) context.Context {
	return For(ctx, AddrOf(conn.RemoteAddr().String()).String())
}
