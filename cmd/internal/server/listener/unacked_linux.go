package listener

import (
	"net"

	"golang.org/x/sys/unix"
)

// deadRetries is how many retransmissions in a row get no response before a link counts as dead. In a
// LAN they take about 6 s. A client that only reads slowly still responds, with a closed window.
const deadRetries = 5

// unacked returns how many written bytes the client has yet to acknowledge, or 0 if its link is dead.
func unacked(conn net.Conn) (n int) {
	control(conn, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		isDead := err == nil && max(info.Retransmits, info.Probes) >= deadRetries
		if !isDead {
			n, _ = unix.IoctlGetInt(fd, unix.TIOCOUTQ)
		}
	})
	return n
}
