package wannet

import (
	"fmt"
	"time"
)

// Policy describes the network conditions in one direction. The zero Policy delivers every packet
// immediately.
type Policy struct {
	Block  bool          // drop all packets silently
	Reject bool          // drop all packets, and answer TCP segments with a reset
	Delay  time.Duration // one-way delay of each packet
	Jitter time.Duration // maximum extra delay, uniformly random per packet; can reorder packets
	Loss   float64       // probability of dropping a packet, from 0 to 1
	Rate   int64         // bits per second; 0 means no limit
	Queue  int64         // queue size in bytes, beyond which packets are dropped; default 100 ms at Rate
	MTU    int           // drop larger packets without an ICMP message, as a broken tunnel does; 0 means no limit
}

// maxBytesInFlight limits the bytes in flight on a link.
const maxBytesInFlight = 64 << 20

func (p Policy) queueBytes() int64 {
	switch {
	case p.Rate == 0:
		return maxBytesInFlight
	case p.Queue > 0:
		return p.Queue
	}

	// By default, the queue holds a tenth of a second of traffic, and at least one packet.
	const packetBytes = 1500
	bytesPerSecond := p.Rate / 8
	return max(bytesPerSecond/10, packetBytes)
}

func (p Policy) check() error {
	negative := min(p.Delay, p.Jitter) < 0 || min(p.Rate, p.Queue) < 0 || p.Loss < 0 || p.MTU < 0
	if negative || p.Loss > 1 {
		return fmt.Errorf("policy %+v: a number is negative, or the loss is above 1", p)
	}
	return nil
}

// Count holds a number of IP packets, their total size, and the size of their TCP or UDP payloads.
type Count struct{ Packets, Bytes, Payload int64 }

// Traffic counts the packets from one host or zone to another. Packets still in flight are counted
// only in Sent.
type Traffic struct {
	Sent      Count
	Delivered Count
	Lost      Count // dropped because of Policy.Loss
	Full      Count // dropped by a full queue
	Blocked   Count // dropped because of Policy.Block, Policy.Reject, Policy.MTU or a firewall
}

func (c *Count) add(o Count) {
	c.Packets += o.Packets
	c.Bytes += o.Bytes
	c.Payload += o.Payload
}

func (c Count) minus(o Count) Count {
	return Count{
		Packets: c.Packets - o.Packets,
		Bytes:   c.Bytes - o.Bytes,
		Payload: c.Payload - o.Payload,
	}
}

// Minus returns the traffic since an earlier reading.
func (t Traffic) Minus(earlier Traffic) Traffic {
	return Traffic{
		Sent:      t.Sent.minus(earlier.Sent),
		Delivered: t.Delivered.minus(earlier.Delivered),
		Lost:      t.Lost.minus(earlier.Lost),
		Full:      t.Full.minus(earlier.Full),
		Blocked:   t.Blocked.minus(earlier.Blocked),
	}
}

// Add adds o to t.
func (t *Traffic) Add(o Traffic) {
	t.Sent.add(o.Sent)
	t.Delivered.add(o.Delivered)
	t.Lost.add(o.Lost)
	t.Full.add(o.Full)
	t.Blocked.add(o.Blocked)
}
