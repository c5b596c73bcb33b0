package listener

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"modmirror/mirror/mirrortest/poll"
)

// connectedPair returns both ends of a TCP connection.
func connectedPair(t *testing.T) (server, client net.Conn) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()

	if client, err = net.Dial("tcp", ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if server, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close(); client.Close() })
	return server, client
}

func TestDrainWaitsForPausedReaderButNotForDeadLink(t *testing.T) {
	if testing.Short() {
		t.Skip("the kernel's retransmissions take 6 s")
	}
	t.Parallel()

	toPaused, _ := connectedPair(t)
	go toPaused.Write(make([]byte, 16<<20))

	toDead, dead := connectedPair(t)
	control(dead, func(fd int) {
		// No packet has this TTL, so the socket drops all. Unlike a packet filter, this needs no root.
		if err := unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MINTTL, 255); err != nil {
			t.Fatal(err)
		}
	})
	toDead.Write(make([]byte, 600))
	if got := unacked(toDead); got != 600 {
		t.Fatalf("at first, %d bytes are unacknowledged, want 600", got)
	}

	poll.WaitFor(t, "the link to count as dead", func() bool { return unacked(toDead) == 0 })
	if unacked(toPaused) == 0 {
		t.Error("a client that has only paused counts as dead too")
	}
}
