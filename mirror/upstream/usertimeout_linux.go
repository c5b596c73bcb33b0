package upstream

import (
	"context"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// tcpUserTimeout is how long sent data may stay unacknowledged (TCP_USER_TIMEOUT, RFC 5482). A slow
// upstream still acknowledges a request, but a partitioned network does not. Without this limit, a
// request on a connection from before the partition would wait until its deadline.
const tcpUserTimeout = 15 * time.Second

// withUserTimeout returns a dial control that calls control, if any, and then sets the TCP user
// timeout.
func withUserTimeout(control dialControl) dialControl {
	return func(ctx context.Context, network, address string, c syscall.RawConn) error {
		if control != nil {
			if err := control(ctx, network, address, c); err != nil {
				return err
			}
		}

		// Ignore the error: without the option, a dead connection is only noticed later.
		return c.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(tcpUserTimeout.Milliseconds()))
		})
	}
}
