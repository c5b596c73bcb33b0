package egress

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"
)

const (
	probeAfter = 5 * time.Second // silence after which a connection is probed
	// deadAfter is the silence after which a connection is closed. A request that is sent just
	// before then waits as long again, and both must fit well within the retry window.
	deadAfter   = 10 * time.Second
	dialTimeout = 15 * time.Second // includes name resolution, which may wait for a dead DNS server
)

// KeepAlive returns the TCP keep-alive settings that close a dead connection after 10 seconds.
func KeepAlive() net.KeepAliveConfig {
	const probes = 5
	return net.KeepAliveConfig{
		Enable:   true,
		Idle:     probeAfter,
		Interval: (deadAfter - probeAfter) / probes,
		Count:    probes,
	}
}

// DialCheck is called with the resolved address of each connection before it is opened. An error
// prevents the connection.
type DialCheck = func(ctx context.Context, network, address string, c syscall.RawConn) error

// NewDialer returns a dialer whose connections fail if the other host acknowledges nothing for 10
// seconds. On Linux, that includes a host that stops reading an upload. The check may be nil.
func NewDialer(check DialCheck) *net.Dialer {
	control := func(ctx context.Context, network, address string, c syscall.RawConn) error {
		if check != nil {
			if err := check(ctx, network, address, c); err != nil {
				return err
			}
		}
		return setUserTimeout(c, deadAfter)
	}
	return &net.Dialer{Timeout: dialTimeout, KeepAliveConfig: KeepAlive(), ControlContext: control}
}

// setKernelTimeouts turns the keep-alives and the user timeout of [NewDialer] on or off.
func setKernelTimeouts(conn *net.TCPConn, isOn bool) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}

	var timeout time.Duration
	if isOn {
		timeout = deadAfter
	}
	return errors.Join(conn.SetKeepAlive(isOn), setUserTimeout(raw, timeout))
}
