//go:build linux || darwin

package listener

import (
	"net"

	"golang.org/x/sys/unix"
)

// limitUnsent keeps the kernel from queueing more than a batch that it cannot send yet. On an HTTP/2
// connection, a small response would otherwise wait behind megabytes of zips. Bytes in flight are
// not limited. Errors are ignored, because the connection also works without the limit.
func limitUnsent(conn net.Conn) {
	control(conn, func(fd int) { _ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, batchSize) })
}

func control(conn net.Conn, f func(fd int)) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}

	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) })
	}
}
