package server

import (
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/mirrortest/memnet"
)

// simNet is the network of a simulation: a [memnet.Network] with zones and packet loss, which
// remembers when its links changed.
type simNet struct {
	wires *memnet.Network

	mu      sync.Mutex
	rng     *rand.Rand        // guarded by mu, like all fields below
	zones   map[string]string // by host
	slow    map[way]float64   // probability of a lost packet
	changed map[way]time.Time // when each direction was last cut, opened or healed
	trip    time.Duration     // see setTrip
}

// way is a direction between two hosts.
type way struct{ from, to string }

func (w way) link() memnet.Link { return memnet.Link{From: w.from, To: w.to} }

func newSimNet(seed uint64) *simNet {
	n := &simNet{
		rng:   rand.New(rand.NewPCG(seed, 1)),
		zones: map[string]string{}, slow: map[way]float64{}, changed: map[way]time.Time{},
	}
	n.wires = memnet.New(memnet.Config{Latency: n.latency})
	return n
}

// host returns a machine on the network, in the place of an earlier one with that address. zone may
// be empty.
func (n *simNet) host(ip, zone string) *memnet.Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.zones[ip] = zone
	return n.wires.Host(ip)
}

// setCut blocks or unblocks traffic from one host to another.
func (n *simNet) setCut(from, to string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := (way{from, to}); n.isCut(w) != cut {
		n.wires.SetCut(w.link(), cut)
		n.changed[w] = time.Now()
	}
}

func (n *simNet) isCut(w way) bool { return n.wires.IsCut(w.link()) }

// blockDials drops the connections that one host opens to another, old and new.
func (n *simNet) blockDials(from, to string) { n.wires.BlockDials(way{from, to}.link()) }

// resetPeers resets all connections between nodes.
func (n *simNet) resetPeers() {
	n.wires.Reset(func(_, addr string) bool { return strings.HasSuffix(addr, ":3001") })
}

// setLoss makes a link lose a fraction of its traffic. A lost packet is sent again.
func (n *simNet) setLoss(from, to string, part float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slow[way{from, to}] = part
}

// heal ends all cuts and losses.
func (n *simNet) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()

	for w := range n.changed {
		if n.isCut(w) {
			n.changed[w] = time.Now()
		}
	}
	for w := range n.slow {
		n.changed[w] = time.Now()
	}

	clear(n.slow)
	n.wires.Heal()
}

// openFor returns how long both directions between two hosts have been open and without losses.
func (n *simNet) openFor(a, b string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	there, back := way{a, b}, way{b, a}
	if a != b && (n.isCut(there) || n.isCut(back) || n.slow[there] > 0 || n.slow[back] > 0) {
		return 0
	}
	return min(time.Since(n.changed[there]), time.Since(n.changed[back]))
}

// cutFor returns how long both directions between two hosts have been cut.
func (n *simNet) cutFor(a, b string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	there, back := way{a, b}, way{b, a}
	if !n.isCut(there) || !n.isCut(back) {
		return 0
	}
	return min(time.Since(n.changed[there]), time.Since(n.changed[back]))
}

// setTrip sets the round-trip time between zones, and puts the upstream next to every node.
func (n *simNet) setTrip(trip time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.trip = trip
}

// latency returns the travel time of a packet.
func (n *simNet) latency(l memnet.Link) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()

	d := 500*time.Microsecond + time.Duration(n.rng.Int64N(int64(time.Millisecond)))
	switch {
	case n.zones[l.From] == n.zones[l.To]:
	case n.trip == 0:
		d += 10*time.Millisecond + time.Duration(n.rng.Int64N(int64(5*time.Millisecond)))
	case l.From != simUpstream && l.To != simUpstream:
		d += n.trip / 2
	}

	for p := n.slow[way{l.From, l.To}]; p > 0 && n.rng.Float64() < p; {
		d += 200*time.Millisecond + time.Duration(n.rng.Int64N(int64(400*time.Millisecond)))
	}
	return d
}
