package wannet

import (
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
)

// The layout of a TCP header (RFC 9293, section 3.1).
const (
	tcpProtocol   = 6
	tcpHeaderSize = 20
	tcpFlags      = 13 // the offset of the flags

	flagSYN = 0x02
	flagRST = 0x04
	flagACK = 0x10
)

// tcpHeader returns the TCP header of an IPv4 packet without its options, or nil.
func tcpHeader(packet []byte) []byte {
	if len(packet) < 20 || packet[9] != tcpProtocol {
		return nil
	}
	start := int(packet[0]&15) * 4
	if len(packet) < start+tcpHeaderSize {
		return nil
	}
	return packet[start : start+tcpHeaderSize]
}

// firewall tracks the TCP connections of a flow. The zero value admits every packet.
type firewall struct {
	resets atomic.Bool // whether a packet that is not admitted gets a reset

	mu sync.Mutex
	// opened has the port pairs of the connections that began after the last call of forget. It is
	// nil before the first call.
	opened map[[4]byte]bool
}

func (w *firewall) forget() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.opened = map[[4]byte]bool{}
}

func (w *firewall) admits(packet []byte) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	header := tcpHeader(packet)
	if w.opened == nil || header == nil {
		return true
	}

	ports := [4]byte(header)
	if header[tcpFlags]&flagSYN != 0 {
		w.opened[ports] = true
	}
	return w.opened[ports] || isRefusal(header)
}

// isRefusal reports whether a segment is the response to a SYN for a closed port.
func isRefusal(header []byte) bool {
	return header[tcpFlags]&flagRST != 0 && binary.BigEndian.Uint32(header[4:]) == 0
}

// reject answers a TCP segment with a reset (RFC 9293, section 3.10.7.1).
func (f *flow) reject(packet []byte) {
	got := tcpHeader(packet)
	if got == nil || got[tcpFlags]&flagRST != 0 {
		return
	}

	reset := make([]byte, tcpHeaderSize)
	copy(reset, slices.Concat(got[2:4], got[0:2])) // the ports, swapped
	reset[12] = tcpHeaderSize / 4 << 4
	reset[tcpFlags] = flagRST
	if got[tcpFlags]&flagACK != 0 {
		copy(reset[4:], got[8:12]) // the sequence number that the sender expects
	} else {
		reset[tcpFlags] |= flagACK
		binary.BigEndian.PutUint32(reset[8:], binary.BigEndian.Uint32(got[4:])+1) // acknowledges the SYN
	}

	addresses := slices.Concat(packet[16:20], packet[12:16])
	pseudoHeader := slices.Concat(addresses, []byte{0, tcpProtocol, 0, tcpHeaderSize})
	binary.BigEndian.PutUint16(reset[16:], checksum(slices.Concat(pseudoHeader, reset)))

	const versionAndLength, size, timeToLive = 0x45, 40, 64
	ip := slices.Concat([]byte{versionAndLength, 0, 0, size, 0, 0, 0, 0, timeToLive, tcpProtocol, 0, 0}, addresses)
	binary.BigEndian.PutUint16(ip[10:], checksum(ip))
	_ = f.reply(slices.Concat(ip, reset)) // if it is lost, the sender retransmits
}

// checksum returns the Internet checksum (RFC 1071) of an even number of bytes.
func checksum(b []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(b, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
