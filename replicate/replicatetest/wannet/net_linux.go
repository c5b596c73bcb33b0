package wannet

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
)

// Config configures a Net. The zero Config is valid.
type Config struct {
	Seed uint64 // the seed of the random losses and jitter
}

// Net is a network of hosts in zones. The caller must close it.
type Net struct {
	id         int64
	seed       uint64
	ctx        context.Context // cancelled by Close
	cancel     context.CancelFunc
	goroutines sync.WaitGroup

	mu         sync.RWMutex
	hosts      map[string]*Host // mu guards this and the fields below
	zones      map[string]int   // maps a zone to the x in its subnet, 10.77.x.0/24
	hostCounts map[string]int   // number of hosts in each zone
	// links is keyed by sender and receiver. Those are two zones, two hosts that have their own
	// policy, or the two lists of [Net.Share].
	links map[[2]string]*link
}

// lastNetID numbers the networks of this process, whose hosts may have the same names.
var lastNetID atomic.Int64

// New returns a network without hosts. It first removes namespaces left behind by killed test
// processes.
func New(c Config) (*Net, error) {
	if err := Check(); err != nil {
		return nil, err
	}
	if err := removeLeftovers(); err != nil {
		return nil, err
	}

	n := &Net{
		id:         lastNetID.Add(1),
		seed:       c.Seed,
		hosts:      map[string]*Host{},
		zones:      map[string]int{},
		hostCounts: map[string]int{},
		links:      map[[2]string]*link{},
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n, nil
}

// Host adds a host to a zone, and creates the zone if necessary. The n-th host of the m-th zone has
// the address 10.77.m.n. Names consist of letters, digits and dashes. A host cannot have the name
// of a zone.
func (n *Net) Host(name, zone string) (*Host, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	nameTaken := n.hosts[name] != nil || n.zones[name] > 0 || name == zone
	if nameTaken || n.hosts[zone] != nil {
		return nil, fmt.Errorf("host %q in zone %q: a host or a zone has that name", name, zone)
	}

	subnet := n.zones[zone]
	if subnet == 0 {
		subnet = len(n.zones) + 1
	}
	if subnet > 254 || n.hostCounts[zone] > 253 {
		return nil, fmt.Errorf("host %q in zone %q: there are too many", name, zone)
	}

	addr := netip.AddrFrom4([4]byte{10, 77, byte(subnet), byte(n.hostCounts[zone] + 1)})
	h := &Host{netID: n.id, name: name, zone: zone, addr: addr, flows: map[netip.Addr]*flow{}}
	if err := h.open(); err != nil {
		return nil, fmt.Errorf("host %q: %w", name, err)
	}

	n.zones[zone] = subnet
	n.hostCounts[zone]++
	n.connect(h)
	n.hosts[name] = h
	n.goroutines.Go(func() { n.route(h) })
	return h, nil
}

// connect sets up packet forwarding in both directions between a new host and every existing one.
// The caller must hold n.mu.
func (n *Net) connect(h *Host) {
	for _, other := range n.hosts {
		n.addFlow(h, other)
		n.addFlow(other, h)
	}
}

// addFlow routes the packets from one host to another over the link between their zones. The caller
// must hold n.mu.
func (n *Net) addFlow(from, to *Host) {
	f := &flow{from: from.name, to: to.name, deliver: to.deliver, reply: from.deliver}
	f.link.Store(n.linkOf([2]string{from.zone, to.zone}))
	from.flows[to.addr] = f
}

// linkOf returns the link for a pair of zones or hosts, creating one with the zero policy if
// necessary. The caller must hold n.mu.
func (n *Net) linkOf(pair [2]string) *link {
	if l := n.links[pair]; l != nil {
		return l
	}
	l := newLink(n.seed, pair[0], pair[1])
	n.links[pair] = l
	n.goroutines.Go(func() { l.run(n.ctx, (*flow).arrive) })
	return l
}

// route forwards the packets that a host sends, until its device is closed.
func (n *Net) route(h *Host) {
	b := make([]byte, 1<<16)
	for {
		size, err := h.tun.Read(b)
		if err != nil {
			return
		}
		p := b[:size]
		isIPv4 := size >= 20 && p[0]>>4 == 4
		if !isIPv4 {
			continue // ignore IPv6 router solicitations
		}

		to := netip.AddrFrom4([4]byte(p[16:20])) // the destination address; see RFC 791, section 3.1
		n.mu.RLock()
		f := h.flows[to]
		n.mu.RUnlock()
		if f != nil {
			f.send(p)
		}
	}
}

// Set sets the policy for packets from one zone to another, within a zone, or from one host to
// another. A policy between hosts overrides the one between their zones. Set panics on an unknown
// name.
func (n *Net) Set(from, to string, p Policy) {
	if err := p.check(); err != nil {
		panic("wannet: " + err.Error())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.linkByNames(from, to).setPolicy(p)
}

// Both calls Set for both directions.
func (n *Net) Both(a, b string, p Policy) {
	n.Set(a, b, p)
	n.Set(b, a, p)
}

// Share sends all packets from some zones or hosts to some others over one link, so that they share
// its rate and its queue. That overrides the policies between zones, until [Net.Unset] is called
// for each pair of hosts.
func (n *Net) Share(from, to []string, p Policy) {
	if err := p.check(); err != nil {
		panic("wannet: " + err.Error())
	}
	n.mu.Lock()
	defer n.mu.Unlock()

	l := n.linkOf([2]string{fmt.Sprint(from), fmt.Sprint(to)})
	l.setPolicy(p)
	for _, a := range from {
		for _, b := range to {
			for _, f := range n.flowsBetween(a, b) {
				f.link.Store(l)
			}
		}
	}
}

// Unset removes the policy from one host to another, so that the policy between their zones applies
// again.
func (n *Net) Unset(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.linkByNames(from, to) // panics on unknown names
	a, b := n.hosts[from], n.hosts[to]
	a.flows[b.addr].link.Store(n.linkOf([2]string{a.zone, b.zone}))
}

// Forget drops all further packets of the open TCP connections between two zones or hosts, as a
// firewall does after it has lost its state. New connections work.
func (n *Net) Forget(a, b string) { n.forget(a, b, false) }

// Reset is like [Net.Forget], but the firewall responds to those packets with a TCP reset.
func (n *Net) Reset(a, b string) { n.forget(a, b, true) }

func (n *Net) forget(a, b string, resets bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, f := range append(n.flowsBetween(a, b), n.flowsBetween(b, a)...) {
		f.firewall.resets.Store(resets)
		f.firewall.forget()
	}
}

// flowsBetween returns the flows from one zone or host to another. The caller must hold n.mu.
func (n *Net) flowsBetween(from, to string) (flows []*flow) {
	for _, h := range n.hosts {
		for _, f := range h.flows {
			if h.matches(from) && n.hosts[f.to].matches(to) {
				flows = append(flows, f)
			}
		}
	}
	return flows
}

// matches reports whether name is that of the host or its zone.
func (h *Host) matches(name string) bool { return name == h.name || name == h.zone }

// Policy returns the policy in effect from one zone or host to another.
func (n *Net) Policy(from, to string) Policy {
	n.mu.Lock()
	defer n.mu.Unlock()
	if a, b := n.hosts[from], n.hosts[to]; a != nil && b != nil {
		return a.flows[b.addr].link.Load().currentPolicy()
	}
	return n.linkByNames(from, to).currentPolicy()
}

// linkByNames returns the link between two zones or two hosts. For hosts, it also moves their
// traffic from their zones' link to a dedicated one. The caller must hold n.mu.
func (n *Net) linkByNames(from, to string) *link {
	a, b := n.hosts[from], n.hosts[to]
	switch {
	case a != nil && b != nil && a != b:
		l := n.linkOf([2]string{from, to})
		a.flows[b.addr].link.Store(l)
		return l
	case n.zones[from] > 0 && n.zones[to] > 0:
		return n.linkOf([2]string{from, to})
	}
	panic(fmt.Sprintf("wannet: from %q to %q: no such two zones, or two hosts", from, to))
}

// Between returns the total traffic from one zone or host to another.
func (n *Net) Between(from, to string) (t Traffic) {
	n.mu.RLock()
	defer n.mu.RUnlock()

	for _, f := range n.flowsBetween(from, to) {
		t.Add(f.traffic())
	}
	return t
}

// Across returns the total traffic between different zones.
func (n *Net) Across() (t Traffic) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, a := range n.hosts {
		for _, f := range a.flows {
			if n.hosts[f.to].zone != a.zone {
				t.Add(f.traffic())
			}
		}
	}
	return t
}

// Close kills the processes on all hosts, and removes the hosts.
func (n *Net) Close() error {
	n.cancel()
	n.mu.Lock()
	hosts := n.hosts
	n.mu.Unlock()

	var firstErr error
	for _, h := range hosts {
		if err := h.close(); err != nil && firstErr == nil {
			firstErr = fmt.Errorf("host %q: %w", h.name, err)
		}
	}

	n.goroutines.Wait()
	return firstErr
}
