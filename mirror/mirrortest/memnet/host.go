package memnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"
)

// backlog is the number of connections that may wait for Accept.
const backlog = 1024

// Host is a machine during one boot.
type Host struct {
	net  *Network
	ip   string
	dead bool // guarded by net.mu
}

// Host returns a machine on the network, in the place of an earlier one with that address.
func (n *Network) Host(ip string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.dark, ip)
	return &Host{net: n, ip: ip}
}

// Die closes all connections and listeners of this boot. With reset, the other ends learn it at
// once. Otherwise the machine has no power, and they learn it from revive.
func (h *Host) Die(reset bool) (revive func()) {
	var others []*conn

	h.net.mu.Lock()
	h.dead, h.net.dark[h.ip] = true, !reset
	for c := range h.net.conns {
		if c.host == h {
			c.out.mute()
			c.in.fail(net.ErrClosed)
			others = append(others, c.peer)
			delete(h.net.conns, c)
		}
	}
	for _, l := range h.net.listeners {
		if l.host == h {
			l.stop()
		}
	}
	h.net.mu.Unlock()

	revive = func() {
		for _, c := range others {
			c.in.fail(syscall.ECONNRESET)
		}
	}
	if reset {
		revive()
	}
	return revive
}

// Listen accepts the connections to addr, which has the form "ip:port".
func (h *Host) Listen(addr string) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()

	if h.dead {
		return nil, syscall.ENETDOWN
	}
	if h.net.listeners[addr] != nil {
		return nil, fmt.Errorf("listen %s: %w", addr, syscall.EADDRINUSE)
	}

	l := &listener{host: h, addr: address(addr), waiting: make(chan *conn, backlog), done: make(chan struct{})}
	h.net.listeners[addr] = l
	return l, nil
}

// Dial connects to addr, which takes a round trip. While the other host is unreachable, it retries
// until ctx ends.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.dial(ctx, addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return c, nil
}

// DialContext is Dial in the form that an [net/http.Transport] needs.
func (h *Host) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	return h.Dial(ctx, addr)
}

func (h *Host) dial(ctx context.Context, addr string) (*conn, error) {
	ip, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}

	link := Link{h.ip, ip}
	for pause := 100 * time.Millisecond; ; pause *= 2 {
		if err := sleep(ctx, h.net.latency(link)+h.net.latency(link.Back())); err != nil {
			return nil, err
		}
		if c, err := h.connect(link, addr); !errors.Is(err, errNoResponse) {
			return c, err
		}
		if err := sleep(ctx, pause); err != nil {
			return nil, err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// errNoResponse is the error for a host that does not even refuse connections.
var errNoResponse = errors.New("no response")

// connect makes one attempt to connect to the current listener.
func (h *Host) connect(link Link, addr string) (*conn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()

	l := n.listeners[addr]
	switch {
	case h.dead:
		return nil, syscall.ENETDOWN
	case n.noDial[link], n.cut[link], n.cut[link.Back()], n.dark[link.To]:
		return nil, errNoResponse
	case l == nil, len(l.waiting) == backlog:
		return nil, syscall.ECONNREFUSED
	}

	n.ports++
	local := address(fmt.Sprintf("%s:%d", h.ip, 20000+n.ports%40000))
	there, back := &stream{net: n, link: link}, &stream{net: n, link: link.Back()}
	client := &conn{host: h, dialed: true, in: back, out: there, local: local, remote: l.addr}
	server := &conn{host: l.host, in: there, out: back, local: l.addr, remote: local}
	client.peer, server.peer = server, client

	n.conns[client], n.conns[server] = true, true
	l.waiting <- server
	return client, nil
}

type address string

func (a address) Network() string { return "tcp" }
func (a address) String() string  { return string(a) }

type listener struct {
	host    *Host
	addr    address
	waiting chan *conn
	done    chan struct{}
	once    sync.Once
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.waiting:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Close also closes the connections that were not accepted.
func (l *listener) Close() error {
	l.host.net.mu.Lock()
	l.stop()
	l.host.net.mu.Unlock()

	for {
		select {
		case c := <-l.waiting:
			c.Close()
		default:
			return nil
		}
	}
}

// stop frees the address, and ends Accept. The caller holds the network's mu.
func (l *listener) stop() {
	l.once.Do(func() {
		delete(l.host.net.listeners, string(l.addr))
		close(l.done)
	})
}
