package wannet

import (
	"container/heap"
	"context"
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// link carries packets in one direction between two zones or hosts. All of those packets share one
// policy, rate limit and queue.
type link struct {
	wake task.Signal // tells [link.run] that the earliest delivery time has changed

	mu     sync.Mutex
	policy Policy // mu guards this and the fields below
	// random decides packet loss and jitter. Every packet consumes exactly two values, so that runs
	// are repeatable.
	random        *rand.Rand
	emptyAt       time.Time // when the queue will be empty
	bytesInFlight int64     // total size of the packets in inFlight
	seq           uint64    // sequence number of the last queued packet
	inFlight      packetHeap
}

// outcome indicates whether a link delivers, delays or drops a packet.
type outcome int

const (
	queued    outcome = iota // queued for later delivery
	arrived                  // ready for delivery
	lost                     // dropped because of Policy.Loss
	queueFull                // dropped because the queue was full
	blocked                  // dropped because of Policy.Block, Policy.Reject, Policy.MTU or a firewall

	numOutcomes
)

// packet is a copy of a delayed packet. Packets that are delivered immediately are not copied.
type packet struct {
	bytes []byte
	flow  *flow
	due   time.Time
	seq   uint64
}

// newLink returns a link between two zones or hosts. The caller must start [link.run].
func newLink(seed uint64, from, to string) *link {
	h := fnv.New64a()
	_, _ = h.Write([]byte(from + "\x00" + to)) // never fails
	return &link{wake: task.NewSignal(), random: rand.New(rand.NewPCG(seed, h.Sum64()))}
}

func (l *link) setPolicy(p Policy) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.policy = p
	if p.Rate == 0 {
		l.emptyAt = time.Time{}
	}
}

func (l *link) currentPolicy() Policy {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.policy
}

// send applies the link's policy to a packet. If it returns [arrived], the caller must deliver the
// packet. If it returns [queued], the packet is queued and [link.run] delivers it later.
func (l *link) send(f *flow, b []byte) outcome {
	l.mu.Lock()
	defer l.mu.Unlock()

	p := l.policy
	now := time.Now()
	size := int64(len(b))
	loss, jitter := l.random.Float64(), l.random.Float64()
	tooLarge := p.MTU > 0 && len(b) > p.MTU
	if p.Block || p.Reject || tooLarge {
		return blocked
	}

	due := now
	if p.Rate > 0 {
		if l.emptyAt.Before(now) {
			l.emptyAt = now
		}
		// p.Rate is in bits per second, and sizes are in bytes.
		backlog := int64(l.emptyAt.Sub(now).Seconds() * float64(p.Rate) / 8)
		if backlog+size > p.queueBytes() {
			return queueFull
		}
		transmitTime := time.Duration(float64(size*8) / float64(p.Rate) * float64(time.Second))
		l.emptyAt = l.emptyAt.Add(transmitTime)
		due = l.emptyAt
	}
	// Apply loss after the rate limit, because a lost packet still uses bandwidth.
	if loss < p.Loss {
		return lost
	}

	due = due.Add(p.Delay + time.Duration(jitter*float64(p.Jitter)))
	if due.Equal(now) && len(l.inFlight) == 0 {
		return arrived
	}

	if l.bytesInFlight+size > maxBytesInFlight {
		return queueFull
	}
	l.bytesInFlight += size
	l.seq++
	heap.Push(&l.inFlight, packet{bytes: append([]byte(nil), b...), flow: f, due: due, seq: l.seq})
	if l.inFlight[0].seq == l.seq { // the new packet is due before all others
		l.wake.Notify()
	}
	return queued
}

// run delivers packets when they are due, until ctx is done.
func (l *link) run(ctx context.Context, deliver func(*flow, []byte)) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()

	var ready []packet
	for {
		var next time.Duration
		ready, next = l.takeDue(ready[:0])
		for i, p := range ready {
			deliver(p.flow, p.bytes)
			ready[i] = packet{}
		}
		if len(ready) > 0 {
			continue // more packets may have become due during delivery
		}

		timer.Reset(next)
		select {
		case <-timer.C:
		case <-l.wake:
		case <-ctx.Done():
			return
		}
	}
}

// takeDue appends the due packets to ready, and returns the time until the next is due.
func (l *link) takeDue(ready []packet) ([]packet, time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	for len(l.inFlight) > 0 {
		if wait := l.inFlight[0].due.Sub(now); wait > 0 {
			return ready, wait
		}
		p := heap.Pop(&l.inFlight).(packet)
		l.bytesInFlight -= int64(len(p.bytes))
		ready = append(ready, p)
	}
	return ready, time.Hour
}

// packetHeap is a min-heap, ordered by delivery time and then by send order.
type packetHeap []packet

func (p packetHeap) Len() int { return len(p) }
func (p packetHeap) Less(i, j int) bool {
	if !p[i].due.Equal(p[j].due) {
		return p[i].due.Before(p[j].due)
	}
	return p[i].seq < p[j].seq
}
func (p packetHeap) Swap(i, j int) { p[i], p[j] = p[j], p[i] }
func (p *packetHeap) Push(x any)   { *p = append(*p, x.(packet)) }
func (p *packetHeap) Pop() any {
	old := *p
	last := old[len(old)-1]
	old[len(old)-1] = packet{}
	*p = old[:len(old)-1]
	return last
}
