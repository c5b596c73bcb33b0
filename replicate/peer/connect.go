package peer

import (
	"context"
	"net"
	"time"
)

// nextAddressDelay is how long a dial waits for one address of a host before it also tries the next
// (RFC 8305, section 5).
const nextAddressDelay = 250 * time.Millisecond

// IsListening reports whether addr accepts a TCP connection. It needs no credentials.
func IsListening(ctx context.Context, addr string) bool {
	c := Config{Network: tcp{}, names: systemNames, handshakeTimeout: defaultHandshakeTimeout}
	conn, err := c.connect(ctx, addr)
	return err == nil && conn.Close() == nil
}

// connect opens a raw connection to addr. Its timeout begins after the name lookup.
func (c *Config) connect(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	var ips []string
	if err == nil {
		ips, err = c.names.resolve(ctx, host)
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}

	ctx, cancel := context.WithTimeout(ctx, c.handshakeTimeout)
	defer cancel()
	return dialAny(ctx, c.Network, ips, port)
}

// dialAny returns the first connection to one of ips that succeeds, or else the first one's error.
func dialAny(ctx context.Context, network Network, ips []string, port string) (net.Conn, error) {
	addr := net.JoinHostPort(ips[0], port)
	if len(ips) == 1 {
		return network.Dial(ctx, addr)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var first net.Conn
	var firstErr error
	firstDone := make(chan struct{})
	go func() {
		defer close(firstDone)
		if first, firstErr = network.Dial(ctx, addr); firstErr == nil {
			cancel()
		}
	}()

	select {
	case <-firstDone:
	case <-time.After(nextAddressDelay):
	}
	other, otherErr := dialAny(ctx, network, ips[1:], port)
	if otherErr != nil {
		<-firstDone
		return first, firstErr
	}

	cancel()
	<-firstDone
	if firstErr == nil {
		first.Close()
	}
	return other, nil
}
