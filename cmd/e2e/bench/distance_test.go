//go:build bench && linux

package bench

import (
	"net"
	"sync"
	"testing"
	"time"
)

// farAway returns an address that leads to a TCP server after a round trip. Unlike with [delayed],
// the handshakes of TCP and TLS wait too.
func farAway(t *testing.T, address string, roundTrip time.Duration) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })

	go func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			go relayFar(client, address, roundTrip)
		}
	}()
	return ln.Addr().String()
}

// relayFar reports no error, because the client does.
func relayFar(client net.Conn, address string, roundTrip time.Duration) {
	defer client.Close()
	time.Sleep(roundTrip) // the handshake of TCP
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer server.Close()

	var directions sync.WaitGroup
	directions.Go(func() { copyLate(server, client, roundTrip/2) })
	directions.Go(func() { copyLate(client, server, roundTrip/2) })
	directions.Wait()
}

// copyLate delays each byte by the same time, and closes to at the end.
func copyLate(to, from net.Conn, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	underWay := make(chan chunk, 1024)
	go func() {
		defer close(underWay)
		for buffer := make([]byte, 32<<10); ; {
			n, err := from.Read(buffer)
			underWay <- chunk{append([]byte(nil), buffer[:n]...), time.Now().Add(delay)}
			if err != nil {
				return
			}
		}
	}()

	defer to.Close()
	for c := range underWay {
		time.Sleep(time.Until(c.due))
		_, _ = to.Write(c.data) // after an error, the other direction closes from
	}
}
