package memnet

import (
	"cmp"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	segmentSize = 1460
	sendBuffer  = 64 << 10
	bulkBacklog = 32 << 10

	// A TLS alert does not wait for the send buffer, because net/http closes a connection with a
	// mutex held.
	alertSize = 24
)

// Shape describes a [Bottleneck]. The zero value only counts bytes.
type Shape struct {
	// Rate is in bytes per second. Connections take turns, one segment each.
	Rate int

	// Window replaces that of the [Config]. The default is 64 KiB.
	Window int

	// BulkOnly exempts a connection until 32 KiB wait on it, so heartbeats and small requests pass.
	BulkOnly bool

	// ResetAfter resets each connection when it has carried this number of bytes.
	ResetAfter int

	// SilentAfter silences one connection permanently, when all have carried this number of bytes.
	// With StaysSilent, it silences all connections from then on.
	SilentAfter int
	StaysSilent bool
}

// Bottleneck is a narrow or faulty wire that several links share. Bytes cross it only while the
// receiver reads.
type Bottleneck struct {
	shape   Shape
	carried atomic.Int64

	freeAt   time.Time // guarded by the network's mu, like silenced
	silenced *stream
}

// Narrow leads the old and new connections of some links through one new bottleneck.
func (n *Network) Narrow(shape Shape, links ...Link) *Bottleneck {
	n.mu.Lock()
	defer n.mu.Unlock()

	b := &Bottleneck{shape: shape}
	for _, l := range links {
		n.bottlenecks[l] = b
	}
	n.wakeReaders()
	return b
}

// Carried returns the number of bytes that have crossed b.
func (b *Bottleneck) Carried() int { return int(b.carried.Load()) }

// window returns the window for a write of size bytes.
func (n *Network) window(l Link, size int) int {
	n.mu.Lock()
	defer n.mu.Unlock()

	if b := n.bottlenecks[l]; b != nil && size > alertSize {
		return cmp.Or(b.shape.Window, sendBuffer)
	}
	return n.config.Window
}

// passage is the progress of one stream through a bottleneck.
type passage struct {
	bulk    bool
	carried int
	segment int // unread bytes of the current segment
	arrival time.Time
}

// admit returns how many of size bytes the reader of s may take, or what to wait for. b may be nil.
// The caller holds the mu of the network and of s.
func (b *Bottleneck) admit(s *stream, size int) (int, waiter, error) {
	if b == nil {
		return size, waiter{}, nil
	}
	p := &s.passage
	p.bulk = p.bulk || s.unread >= bulkBacklog

	switch {
	case b.shape.BulkOnly && !p.bulk:
		return size, waiter{}, nil
	case b.silences(s):
		return 0, s.waiter(s.readDeadline), nil
	case b.shape.ResetAfter > 0 && p.carried >= b.shape.ResetAfter:
		s.err = syscall.ECONNRESET
		s.wake()
		return 0, waiter{}, s.err
	}

	if p.segment == 0 {
		p.segment = min(s.unread, segmentSize)
		p.arrival = b.reserve(p.segment)
	}
	if !hasPassed(p.arrival) {
		return 0, s.waiter(s.readDeadline, p.arrival), nil
	}

	size = min(size, p.segment)
	p.segment -= size
	p.carried += size
	b.carried.Add(int64(size))
	return size, waiter{}, nil
}

func (b *Bottleneck) silences(s *stream) bool {
	if b.shape.SilentAfter == 0 || b.Carried() < b.shape.SilentAfter {
		return false
	}
	if b.silenced == nil {
		b.silenced = s
	}
	return b.silenced == s || b.shape.StaysSilent
}

// reserve queues a segment, and returns when it will have crossed.
func (b *Bottleneck) reserve(size int) time.Time {
	if now := time.Now(); b.freeAt.Before(now) {
		b.freeAt = now
	}
	if b.shape.Rate > 0 {
		b.freeAt = b.freeAt.Add(time.Duration(size) * time.Second / time.Duration(b.shape.Rate))
	}
	return b.freeAt
}
