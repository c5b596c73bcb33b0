package egress

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout limits how long sent data may stay unacknowledged (TCP_USER_TIMEOUT in tcp(7)).
// The kernel sends no keep-alives meanwhile, and would retransmit for a quarter of an hour.
func setUserTimeout(c syscall.RawConn, timeout time.Duration) error {
	return c.Control(func(fd uintptr) {
		// Ignore the error: without the option, a dead connection is only noticed later.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
	})
}
