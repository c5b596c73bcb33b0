package egress

import (
	"errors"
	"net"
	"net/http/httptrace"
	"testing"

	"golang.org/x/sys/unix"
)

func TestKernelEndsNoConnectionWithALargeResponse(t *testing.T) {
	h := newCountingHost(t, true)
	var tcp *net.TCPConn
	ctx := httptrace.WithClientTrace(WithLargeResponse(t.Context()), &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { tcp = watchedConnOf(info.Conn).Conn.(*net.TCPConn) },
	})
	wantTimeouts := func(when string, want bool) {
		t.Helper()
		raw, err := tcp.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		var keepAlive, userTimeout int
		var keepAliveErr, userTimeoutErr error
		err = raw.Control(func(fd uintptr) {
			keepAlive, keepAliveErr = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE)
			userTimeout, userTimeoutErr = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		})
		if err := errors.Join(err, keepAliveErr, userTimeoutErr); err != nil {
			t.Fatal(err)
		}
		if (keepAlive != 0) != want || (userTimeout != 0) != want {
			t.Errorf("%s, SO_KEEPALIVE is %d and TCP_USER_TIMEOUT %d; want both on: %t", when, keepAlive, userTimeout, want)
		}
	}

	first, second := h.get(ctx, t, "/large"), h.get(ctx, t, "/large")
	first.Body.Close()
	wantTimeouts("with one of two responses open", false)
	second.Body.Close()
	wantTimeouts("after both responses", true)
}
