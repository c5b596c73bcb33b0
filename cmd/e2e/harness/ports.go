package harness

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// Tests use ports below the ephemeral range, to avoid collisions with outgoing connections.
const firstPort, portCount = 20_000, 10_000

// ports are the TCP ports that this process has handed out.
//
// A node binds its port some time after the test has chosen it, and again after each restart. To
// reserve the port against other test processes, this process holds the UDP port with the same
// number until it exits.
var ports = struct {
	sync.Mutex
	next     int
	reserved []net.PacketConn
}{next: rand.IntN(portCount)}

// FreeAddress returns a loopback address that no process listens on and no other test gets.
func FreeAddress() (string, error) {
	port, err := FreePorts(1)
	return loopback(port), err
}

// FreePorts reserves n consecutive free ports and returns the first one.
func FreePorts(n int) (int, error) {
	ports.Lock()
	defer ports.Unlock()

	found := 0
	for range portCount {
		ports.next = (ports.next + 1) % portCount
		if ports.next == 0 {
			found = 0
		}

		port := firstPort + ports.next
		reservation, err := net.ListenPacket("udp", loopback(port))
		if err == nil {
			ports.reserved = append(ports.reserved, reservation)
		}

		if err != nil || Listens(port) {
			found = 0
		} else if found++; found == n {
			return port - n + 1, nil
		}
	}

	return 0, errors.New("no free port on the loopback interface")
}

// Listens reports whether a process is listening on a loopback port. It probes with bind but not
// listen, because a concurrently forked child inherits the socket until it calls exec. An inherited
// listener would block the port.
func Listens(port int) bool {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return true
	}
	defer syscall.Close(fd)

	_ = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) // ignore closed connections
	return syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}) != nil
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
