package wannet

import "sync/atomic"

// flow carries and counts the packets from one host to another.
type flow struct {
	from, to string // the names of the two hosts
	link     atomic.Pointer[link]
	deliver  func([]byte) error // writes to the other host's device
	reply    func([]byte) error // writes to the sender's device
	firewall firewall

	sent      counter              // all packets, including those still in flight
	byOutcome [numOutcomes]counter // the packets that have been delivered or dropped
}

// counter is a [Count] that is safe for concurrent use.
type counter struct{ packets, bytes, payload atomic.Int64 }

func (c *counter) add(packet []byte) {
	c.packets.Add(1)
	c.bytes.Add(int64(len(packet)))
	c.payload.Add(int64(payloadSize(packet)))
}

func (c *counter) load() Count {
	return Count{Packets: c.packets.Load(), Bytes: c.bytes.Load(), Payload: c.payload.Load()}
}

// payloadSize returns the TCP (RFC 9293, section 3.1) or UDP payload size of an IPv4 packet, or
// else 0.
func payloadSize(b []byte) int {
	const (
		tcp, udp = 6, 17 // IP protocol numbers

		minIPHeader  = 20
		minTCPHeader = 20
		udpHeader    = 8
	)
	if len(b) < minIPHeader {
		return 0
	}

	// The IP and TCP headers each state their length in a 4-bit field, in units of four bytes.
	ipHeader := int(b[0]&15) * 4
	segment := len(b) - ipHeader
	protocol := b[9]
	switch {
	case protocol == tcp && segment >= minTCPHeader:
		tcpHeader := int(b[ipHeader+12]>>4) * 4
		return max(segment-tcpHeader, 0)
	case protocol == udp:
		return max(segment-udpHeader, 0)
	}
	return 0
}

// send passes the packet b to the link, which delivers, delays or drops it. The caller may reuse b
// afterwards.
func (f *flow) send(b []byte) {
	f.sent.add(b)
	if !f.firewall.admits(b) {
		f.byOutcome[blocked].add(b)
		if f.firewall.resets.Load() {
			f.reject(b)
		}
		return
	}

	l := f.link.Load()
	result := l.send(f, b)
	if result == blocked && l.currentPolicy().Reject {
		f.reject(b)
	}

	switch result {
	case queued:
		return // the link calls f.arrive when the packet is due
	case arrived:
		f.arrive(b)
	default:
		f.byOutcome[result].add(b)
	}
}

// arrive delivers a packet to its destination host. If the write fails, the packet is counted as
// dropped because of a full queue.
func (f *flow) arrive(b []byte) {
	if f.deliver(b) != nil {
		f.byOutcome[queueFull].add(b)
		return
	}
	f.byOutcome[arrived].add(b)
}

func (f *flow) traffic() Traffic {
	return Traffic{
		Sent:      f.sent.load(),
		Delivered: f.byOutcome[arrived].load(),
		Lost:      f.byOutcome[lost].load(),
		Full:      f.byOutcome[queueFull].load(),
		Blocked:   f.byOutcome[blocked].load(),
	}
}
