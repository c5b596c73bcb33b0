// Package faultproxy injects network faults between processes on one machine. Each node advertises
// the address of a proxy in front of it. A [Net] controls the network conditions between each pair
// of nodes, which can be changed at any time:
//
//	n := faultproxy.New(who)
//	defer n.Close()
//	addr, err := n.Listen("n1", "127.0.0.1:3001") // n1 listens there, and advertises addr
//	n.Split([]string{"n1"}, []string{"n2", "n3"}) // n1 and the others lose each other's packets
//	n.Set("n1", "n2", faultproxy.Link{Latency: 50 * time.Millisecond, Loss: 0.3})
//	n.Heal()
//
// As with TCP, lost packets delay or end a stream, but never leave a gap in it.
package faultproxy

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"
)

// Link describes the network conditions from one node to another. The zero value has no faults.
type Link struct {
	Cut     bool          // reset existing and new connections, like a firewall or a host that is down
	Stall   bool          // hold back all data; connections stay open and resume when the stall ends
	Latency time.Duration // one-way delay
	Loss    float64       // probability that a chunk is lost and sent again
	Rate    int64         // bytes per second; 0 means no limit
}

const (
	resend = 200 * time.Millisecond // delay of a retransmission
	chunk  = 16 << 10               // maximum number of bytes forwarded as one unit
	window = 64                     // limit of chunks in flight on a connection
)

// Net is a network of named nodes.
type Net struct {
	who  func(net.Conn) string
	ctx  context.Context // cancelled by Close
	end  context.CancelFunc
	done sync.WaitGroup

	mu      sync.Mutex
	links   map[[2]string]Link // guarded by mu; keyed by sender and receiver
	changed chan struct{}      // guarded by mu; closed when links changes
}

// New returns an empty network. The callback must return the name of the node that opened a
// connection. If it returns "", no faults apply to that connection.
func New(who func(net.Conn) string) *Net {
	n := &Net{who: who, links: make(map[[2]string]Link), changed: make(chan struct{})}
	n.ctx, n.end = context.WithCancel(context.Background())
	return n
}

// Close ends all connections and waits for their goroutines.
func (n *Net) Close() {
	n.end()
	n.done.Wait()
}

// Listen starts a proxy for the named node, which listens at target, and returns the proxy's
// address.
func (n *Net) Listen(name, target string) (addr string, err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}

	n.done.Go(func() {
		<-n.ctx.Done()
		_ = ln.Close()
	})
	n.done.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			n.done.Go(func() { n.carry(c.(*net.TCPConn), name, target) })
		}
	})
	return ln.Addr().String(), nil
}

// Set changes the link from one node to another.
func (n *Net) Set(from, to string, l Link) {
	n.change(func() { n.links[[2]string{from, to}] = l })
}

// Split stalls all links between nodes of different groups.
func (n *Net) Split(groups ...[]string) {
	n.change(func() {
		for i, g := range groups {
			others := slices.Concat(slices.Concat(groups[:i]...), slices.Concat(groups[i+1:]...))
			for _, from := range g {
				for _, to := range others {
					n.links[[2]string{from, to}] = Link{Stall: true}
				}
			}
		}
	})
}

// Heal removes all faults.
func (n *Net) Heal() {
	n.change(func() { clear(n.links) })
}

func (n *Net) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

// link returns the current link, and a channel that is closed at the next change.
func (n *Net) link(from, to string) (Link, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.links[[2]string{from, to}], n.changed
}

// pipe is one connection through the network.
type pipe struct {
	n              *Net
	ctx            context.Context // cancelled when the connection ends
	end            context.CancelFunc
	client, server string // names of the nodes at the two ends
	in, out        *net.TCPConn
}

// carry proxies c to the named node.
func (n *Net) carry(c *net.TCPConn, name, target string) {
	p := &pipe{n: n, client: n.who(c), server: name, in: c}
	p.ctx, p.end = context.WithCancel(n.ctx)
	defer p.end()
	defer c.Close()

	// Wait until neither direction is stalled, as a real TCP handshake would have to.
	if p.pass(p.client, p.server) != nil || p.pass(p.server, p.client) != nil {
		reset(c)
		return
	}
	out, err := (&net.Dialer{}).DialContext(p.ctx, "tcp", target)
	if err != nil {
		reset(c)
		return
	}
	p.out = out.(*net.TCPConn)
	defer out.Close()

	var both sync.WaitGroup
	both.Go(func() { p.pump(p.out, p.in, p.client, p.server) })
	both.Go(func() { p.pump(p.in, p.out, p.server, p.client) })
	n.done.Go(p.watch)
	both.Wait()
}

// reset closes c with a TCP reset.
func reset(c *net.TCPConn) {
	_ = c.SetLinger(0) // fails only if c is closed
	_ = c.Close()
}

// watch resets the connection if [Link.Cut] is set in either direction. It closes both sockets when
// the connection ends.
func (p *pipe) watch() {
	for {
		there, changed := p.n.link(p.client, p.server)
		back, _ := p.n.link(p.server, p.client)
		if there.Cut || back.Cut {
			reset(p.in)
			reset(p.out)
			p.end()
		}

		select {
		case <-changed:
		case <-p.ctx.Done():
			_ = p.in.Close() // unblocks the goroutines that copy the data
			_ = p.out.Close()
			return
		}
	}
}

// pass waits while the link is stalled. It fails if the link is cut or the connection ends.
func (p *pipe) pass(from, to string) error {
	for {
		l, changed := p.n.link(from, to)
		if l.Cut {
			return fmt.Errorf("from %s to %s: cut", from, to)
		}
		if !l.Stall {
			return nil
		}

		select {
		case <-changed:
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
	}
}

// parcel is a chunk in flight, with its arrival time.
type parcel struct {
	b   []byte
	due time.Time
}

// pump copies src to dst, applying the link's faults.
func (p *pipe) pump(dst, src *net.TCPConn, from, to string) {
	parcels := make(chan parcel, window)
	p.n.done.Go(func() {
		defer close(parcels)
		for {
			b := make([]byte, chunk)
			k, err := src.Read(b)
			if k > 0 {
				select {
				case parcels <- parcel{b[:k], p.due(from, to)}:
				case <-p.ctx.Done():
					return
				}
			}
			if err != nil { // any read error reaches the receiver as a plain EOF
				return
			}
		}
	})

	for c := range parcels {
		if p.wait(from, to, c) != nil {
			p.end()
			return
		}
		if _, err := dst.Write(c.b); err != nil {
			p.end()
			return
		}
	}

	// Forward the end of the stream. Like data, it is held back while the link is stalled.
	if p.pass(from, to) != nil || dst.CloseWrite() != nil {
		p.end()
	}
}

// due returns the arrival time for data that is sent now.
func (p *pipe) due(from, to string) time.Time {
	l, _ := p.n.link(from, to)
	at := time.Now().Add(l.Latency)
	for rand.Float64() < l.Loss {
		at = at.Add(resend)
	}
	return at
}

// wait sleeps until c may be delivered.
func (p *pipe) wait(from, to string, c parcel) error {
	if l, _ := p.n.link(from, to); l.Rate > 0 {
		if at := time.Now().Add(time.Duration(len(c.b)) * time.Second / time.Duration(l.Rate)); at.After(c.due) {
			c.due = at
		}
	}

	if d := time.Until(c.due); d > 0 {
		select {
		case <-time.After(d):
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
	}
	return p.pass(from, to)
}
