//go:build long

package egress

import (
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel ends a connection whose packets vanish, whether or not it has data to send.
func TestDroppedPacketsEndConnection(t *testing.T) {
	idle, sending := dialDeafHost(t), dialDeafHost(t)
	if _, err := sending.Write([]byte("request")); err != nil {
		t.Fatal(err)
	}

	for name, conn := range map[string]net.Conn{"idle": idle, "sending": sending} {
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ETIMEDOUT) {
			t.Errorf("the %s connection ended with %v, want %v", name, err, syscall.ETIMEDOUT)
		}
	}
}

// dialDeafHost returns a connection whose other end drops all packets. Reads wait for 25 seconds.
func dialDeafHost(t *testing.T) net.Conn {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	config := net.ListenConfig{KeepAlive: -1}
	config.SetMultipathTCP(false) // such sockets take no filter
	ln, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(err)
	defer ln.Close()

	client, err := NewDialer(nil).DialContext(t.Context(), "tcp", ln.Addr().String())
	must(err)
	server, err := ln.Accept()
	must(err)
	t.Cleanup(func() { client.Close(); server.Close() })

	socket, err := server.(syscall.Conn).SyscallConn()
	must(err)
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	must(socket.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll)
	}))
	must(os.NewSyscallError("setsockopt", err))

	must(client.SetReadDeadline(time.Now().Add(25 * time.Second)))
	return client
}
