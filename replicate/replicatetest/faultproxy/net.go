// Package faultproxy injects network faults between processes on one machine. Each node advertises
// the address of a proxy in front of it. A [Net] controls the network conditions between each pair
// of nodes, which can be changed at any time:
//
//	n := faultproxy.New(clientName)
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

// Net is a network of named nodes.
type Net struct {
	clientName func(net.Conn) string
	ctx        context.Context // cancelled by Close
	cancel     context.CancelFunc
	goroutines sync.WaitGroup

	mu      sync.Mutex
	links   map[[2]string]Link // guarded by mu; keyed by sender and receiver
	changed chan struct{}      // guarded by mu; closed when links changes
}

// New returns an empty network. The callback must return the name of the node that opened a
// connection. If it returns "", no faults apply to that connection.
func New(clientName func(net.Conn) string) *Net {
	n := &Net{clientName: clientName, links: make(map[[2]string]Link), changed: make(chan struct{})}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n
}

// Close closes all listeners and connections, and waits for their goroutines to exit.
func (n *Net) Close() {
	n.cancel()
	n.goroutines.Wait()
}

// Listen starts a proxy that forwards to target, the real address of the named node. It returns the
// proxy's address.
func (n *Net) Listen(name, target string) (addr string, err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}

	n.goroutines.Go(func() {
		<-n.ctx.Done()
		_ = ln.Close()
	})
	n.goroutines.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			n.goroutines.Go(func() { n.proxy(c.(*net.TCPConn), name, target) })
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
