package peer

import (
	"cmp"
	"crypto/tls"
	"slices"
	"sync"
	"sync/atomic"
)

// This file counts the traffic between zones. Only the receiver counts, so summing over all nodes
// counts each byte once. The count includes TLS and HTTP overhead, but not TCP/IP headers or
// retransmissions. Once a node is admitted, all bytes on its connection, including the handshake,
// are attributed to its zone. CLI commands and refused callers are not counted.

// Traffic counts the bytes that a node has received from another zone since it started.
type Traffic struct {
	From    string // the sending zone; empty for nodes without a zone, and for zones beyond maxZones
	Raft    int64  // Raft streams
	Control int64  // small requests and responses
	Blobs   int64  // bulk transfers
}

// maxZones limits how many zones get their own counters, because peers can send arbitrary zone
// names.
const maxZones = 64

// kind is the purpose of a connection, as indicated by its ALPN protocol.
type kind uint8

const (
	kindRaft kind = iota
	kindControl
	kindBlobs
	numKinds
)

var kindNames = [numKinds]string{"raft", "control", "blobs"}

// wanCounters counts received bytes by zone and kind. The zero value is ready to use.
type wanCounters struct {
	mu    sync.Mutex
	zones map[string]*[numKinds]atomic.Int64 // the map is guarded by mu; the counters are atomic
	same  atomic.Int64                       // dummy counter for traffic within this node's zone; never read
}

// counter returns the counter for bytes that come from the given zone.
func (w *wanCounters) counter(ownZone, from string, k kind) *atomic.Int64 {
	if ownZone == from {
		return &w.same
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.zones == nil {
		w.zones = map[string]*[numKinds]atomic.Int64{}
	}
	if w.zones[from] == nil && len(w.zones) >= maxZones {
		from = ""
	}
	if w.zones[from] == nil {
		w.zones[from] = new([numKinds]atomic.Int64)
	}
	return &w.zones[from][k]
}

func (w *wanCounters) all() []Traffic {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := make([]Traffic, 0, len(w.zones))
	for from, n := range w.zones {
		out = append(out, Traffic{
			From:    from,
			Raft:    n[kindRaft].Load(),
			Control: n[kindControl].Load(),
			Blobs:   n[kindBlobs].Load(),
		})
	}
	slices.SortFunc(out, func(a, b Traffic) int { return cmp.Compare(a.From, b.From) })
	return out
}

// WAN returns the traffic that this node has received from other zones, sorted by zone.
func (l *Link) WAN() []Traffic { return l.wan.all() }

// countReceived adds n bytes to the counter of the sender's zone. Until that zone is known, it
// accumulates them on the connection.
func (c *conn) countReceived(n int) {
	if n <= 0 {
		return
	}
	c.uncounted.Add(int64(n))
	if to := c.counter.Load(); to != nil {
		to.Add(c.uncounted.Swap(0))
	}
}

// setSender attributes the bytes received on c, past and future, to the zone of the node at the
// other end. It does nothing if the zone is already set, or if the other end is a CLI command.
func (c *conn) setSender(h Hello, k kind) {
	isCommand := h.Role == ""
	if isCommand || c.counter.Load() != nil {
		return
	}
	to := c.link.wan.counter(c.link.Self().Zone, h.Zone, k)
	if c.counter.CompareAndSwap(nil, to) {
		to.Add(c.uncounted.Swap(0))
	}
}

// connOf returns the *conn underlying a TLS connection that one of the Link's HTTP clients has
// opened.
func connOf(tc any) *conn {
	if tc, ok := tc.(*tls.Conn); ok {
		if c, ok := tc.NetConn().(*conn); ok {
			return c
		}
	}
	return nil
}
