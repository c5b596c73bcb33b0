// Package memnet is a network in memory that behaves like TCP. A goroutine that waits on a real
// socket stops the clock of testing/synctest, and one that waits on this network does not.
//
//	network := memnet.New(memnet.Config{})
//	l, err := network.Host("10.0.0.1").Listen("10.0.0.1:80")
//	c, err := network.Host("10.0.0.2").Dial(ctx, "10.0.0.1:80")
//
// Bytes arrive in order, after the latency, so a late packet delays the later ones. While a link is
// cut, nothing arrives and neither end gets an error; the data arrives when it reopens. If a process
// dies, its connections are reset. A machine without power is silent, and resets them when it is
// back.
package memnet

import (
	"sync"
	"syscall"
	"time"
)

// Config describes a network.
type Config struct {
	// Latency returns the travel time of one packet. If it is nil, packets arrive at once.
	Latency func(Link) time.Duration

	// Window is the number of unread bytes at which a write blocks. If it is 0, writes never block.
	// That suits code that writes with a mutex held, because a wait for a mutex stops the fake clock.
	Window int
}

// Link is one direction between two hosts.
type Link struct{ From, To string }

// Back returns the opposite direction.
func (l Link) Back() Link { return Link{l.To, l.From} }

// Network connects hosts. It is safe for concurrent use, and starts no goroutine.
type Network struct {
	config Config

	mu        sync.Mutex
	listeners map[string]*listener // by address; guarded by mu, like all fields below
	conns     map[*conn]bool
	cut       map[Link]bool
	noDial    map[Link]bool   // see BlockDials
	mtu       map[Link]int    // see DropLarge
	dark      map[string]bool // hosts without power
	ports     int

	bottlenecks map[Link]*Bottleneck
}

// New returns a network without hosts.
func New(c Config) *Network {
	return &Network{
		config: c, listeners: map[string]*listener{}, conns: map[*conn]bool{},
		cut: map[Link]bool{}, noDial: map[Link]bool{}, mtu: map[Link]int{}, dark: map[string]bool{},
		bottlenecks: map[Link]*Bottleneck{},
	}
}

// SetCut blocks or unblocks the traffic on a link.
func (n *Network) SetCut(l Link, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[l] = cut
	n.wakeReaders()
}

// IsCut reports whether the traffic on a link is blocked.
func (n *Network) IsCut(l Link) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[l]
}

// BlockDials drops the connections that one host opens to another, old and new. Connections in the
// other direction work, as with a firewall.
func (n *Network) BlockDials(l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.noDial[l] = true
	for c := range n.conns {
		if c.dialed && c.out.link == l {
			c.in.mute()
			c.out.mute()
		}
	}
}

// BlockNewDials is like BlockDials, but open connections keep working, as with a stateful firewall.
func (n *Network) BlockNewDials(l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noDial[l] = true
}

// DropLarge makes a link drop packets of more than size bytes. Each write is one packet, and a
// dropped one holds up the rest of its connection.
func (n *Network) DropLarge(l Link, size int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mtu[l] = size
}

// Heal ends all cuts and bottlenecks, and allows all dials and packets.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.mtu)
	clear(n.bottlenecks)
	clear(n.noDial)
	n.wakeReaders()
}

// Reset resets both ends of each connection that match selects by its dialing host and the dialed
// address.
func (n *Network) Reset(match func(from, addr string) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for c := range n.conns {
		if !c.dialed {
			c = c.peer
		}
		if match(c.host.ip, c.remote.String()) {
			c.in.fail(syscall.ECONNRESET)
			c.out.fail(syscall.ECONNRESET)
		}
	}
}

// wakeReaders wakes the readers of all connections. The caller holds mu.
func (n *Network) wakeReaders() {
	for c := range n.conns {
		c.in.update(func() {})
	}
}

func (n *Network) latency(l Link) time.Duration {
	if n.config.Latency == nil {
		return 0
	}
	return n.config.Latency(l)
}
