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

// ports tracks the TCP ports that this process has handed out to tests.
//
// A node binds its port some time after the test has chosen it, and again after each restart.
// Another test process must not take the port in between. So each process first binds the UDP port
// with the same number as a lock, and holds that lock until it exits.
var ports = struct {
	sync.Mutex
	next     int
	reserved []net.PacketConn
}{next: rand.IntN(portCount)}

// FreeAddress reserves an unused loopback address, so that no other test receives it.
func FreeAddress() (string, error) {
	port, err := FreePorts(1)
	return loopback(port), err
}

// FreePorts reserves n consecutive free ports and returns the first one.
func FreePorts(n int) (int, error) {
	ports.Lock()
	defer ports.Unlock()

	consecutive := 0
	for range portCount {
		ports.next = (ports.next + 1) % portCount
		if ports.next == 0 {
			consecutive = 0
		}

		port := firstPort + ports.next
		reservation, err := net.ListenPacket("udp", loopback(port))
		if err != nil {
			consecutive = 0
			continue
		}
		ports.reserved = append(ports.reserved, reservation)
		if Listens(port) {
			consecutive = 0
			continue
		}

		consecutive++
		if consecutive == n {
			return port - n + 1, nil
		}
	}

	return 0, errors.New("no free port on the loopback interface")
}

// Listens reports whether a process is listening on a loopback port, by trying to bind the port.
//
// It avoids net.Listen. If another goroutine forks meanwhile, the child keeps a copy of the socket
// until it calls exec. A listening copy would keep a node from using the port, whereas a copy that
// is only bound does not.
func Listens(port int) bool {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return true
	}
	defer syscall.Close(fd)

	_ = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) // ignore sockets in TIME_WAIT
	return syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}) != nil
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
