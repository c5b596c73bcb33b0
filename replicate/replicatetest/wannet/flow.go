package wannet

import "sync/atomic"

// flow carries and counts the packets from one host to another.
type flow struct {
	from, to string // the names of the two hosts
	link     atomic.Pointer[link]
	deliver  func([]byte) error // writes to the other host's device

	// counts is indexed by [fate]. As a special case, counts[underway] is the total of all packets
	// sent.
	counts [5]struct{ packets, bytes, payload atomic.Int64 }
}

func (f *flow) count(what fate, b []byte) {
	f.counts[what].packets.Add(1)
	f.counts[what].bytes.Add(int64(len(b)))
	f.counts[what].payload.Add(int64(payload(b)))
}

// payload returns the TCP (RFC 9293, section 3.1) or UDP payload size of an IPv4 packet, or else
// 0.
func payload(b []byte) int {
	const tcp, udp = 6, 17
	if len(b) < 20 {
		return 0
	}

	ipHeader := int(b[0]&15) * 4
	segment := len(b) - ipHeader
	switch protocol := b[9]; {
	case protocol == tcp && segment >= 20:
		tcpHeader := int(b[ipHeader+12]>>4) * 4
		return max(segment-tcpHeader, 0)
	case protocol == udp:
		return max(segment-8, 0)
	}
	return 0
}

// send sends a packet. The caller may reuse b afterwards.
func (f *flow) send(b []byte) {
	f.count(underway, b)
	switch what := f.link.Load().send(f, b); what {
	case underway:
	case arrived:
		f.arrive(b)
	default:
		f.count(what, b)
	}
}

// arrive delivers a packet to its destination host. If the write fails, the packet is counted as
// dropped because of a full queue.
func (f *flow) arrive(b []byte) {
	if f.deliver(b) != nil {
		f.count(full, b)
		return
	}
	f.count(arrived, b)
}

func (f *flow) traffic() Traffic {
	at := func(what fate) Count {
		return Count{f.counts[what].packets.Load(), f.counts[what].bytes.Load(), f.counts[what].payload.Load()}
	}
	return Traffic{Sent: at(underway), Delivered: at(arrived), Lost: at(lost), Full: at(full), Blocked: at(blocked)}
}
