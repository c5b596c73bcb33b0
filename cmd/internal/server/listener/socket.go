package listener

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/task"
)

// Socket is the listening socket of the client port. It can stay open while the HTTP server is
// replaced and, under systemd, while the process restarts. In the meantime, new connections wait in
// the listen backlog.
type Socket struct {
	// Inherited is true if systemd passed the socket on from the previous process.
	Inherited bool

	tcp *net.TCPListener
}

// removeWait is how long systemd may take to close its copy of a socket.
const removeWait = 5 * time.Second

// Listen opens the client port, or takes it over from the previous process. The caller must call
// Release.
func Listen(ctx context.Context, addr string) (*Socket, error) {
	var retryUntil time.Time
	if old := runfile.TakeSocket(); old != nil {
		if listensOn(old, addr) {
			return &Socket{Inherited: true, tcp: old}, nil
		}
		runfile.RemoveSocket()
		_ = old.Close()
		// The new address may use the same port, which stays busy until systemd closes its copy.
		retryUntil = time.Now().Add(removeWait)
	}

	for {
		ln, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
		switch {
		case err == nil:
			return &Socket{tcp: ln.(*net.TCPListener)}, nil
		case !errors.Is(err, syscall.EADDRINUSE):
			return nil, fmt.Errorf("--listen %s: %w", addr, err)
		case time.Now().After(retryUntil) || !task.Sleep(ctx, 10*time.Millisecond):
			return nil, fmt.Errorf("--listen %s: another process uses this address; stop it or choose another one",
				addr)
		}
	}
}

// listensOn reports whether ln is already bound to the address that addr resolves to.
func listensOn(ln *net.TCPListener, addr string) bool {
	want, err := net.ResolveTCPAddr("tcp", addr)
	have := ln.Addr().(*net.TCPAddr)
	if err != nil || want.Port != have.Port {
		return false
	}

	if want.IP == nil || want.IP.IsUnspecified() {
		return have.IP.IsUnspecified()
	}
	return want.IP.Equal(have.IP)
}

// Addr implements [net.Listener].
func (s *Socket) Addr() net.Addr { return s.tcp.Addr() }

// Accept implements [net.Listener].
func (s *Socket) Accept() (net.Conn, error) {
	conn, err := s.tcp.Accept()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		// Close interrupts Accept by setting a deadline. Report that as ErrClosed, because
		// http.Server would retry after a timeout.
		return nil, net.ErrClosed
	}
	return conn, err
}

// Close makes Accept return [net.ErrClosed] until Reopen is called. The port stays open.
func (s *Socket) Close() error {
	// A deadline in the past interrupts Accept. Setting it fails if the socket was released, but
	// then Accept fails anyway.
	_ = s.tcp.SetDeadline(time.Unix(1, 0))
	return nil
}

// Reopen undoes Close.
func (s *Socket) Reopen() { _ = s.tcp.SetDeadline(time.Time{}) }

// Release closes this process's socket. The port stays open if systemd holds a copy.
func (s *Socket) Release() { _ = s.tcp.Close() }

// Keep tells systemd whether to keep the port open for the next process. It returns false if keep
// is false, or if the node does not run under systemd.
func (s *Socket) Keep(keep bool) bool {
	if !keep {
		runfile.RemoveSocket()
		return false
	}
	return runfile.StoreSocket(s.tcp)
}
