package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

// The ALPN protocol names (RFC 7301) that the internal port supports.
const (
	protoRaft = "modmirror-raft/1"
	protoH2   = "h2"
	protoHTTP = "http/1.1"
)

// acceptAll accepts connections until the listener is closed. Handshakes run concurrently. If too
// many are in progress, the oldest is aborted. A legitimate handshake takes milliseconds, so the
// oldest is the most likely to be part of an attack.
func (l *Link) acceptAll() {
	const firstWait = 5 * time.Millisecond

	wait := firstWait
	for {
		nc, err := l.ln.Accept()
		if errors.Is(err, net.ErrClosed) || err != nil && l.ctx.Err() != nil {
			return
		}
		// The process has most likely run out of file descriptors, so back off and retry.
		if err != nil {
			if l.logged.allow("accept", time.Now()) {
				l.log.Warn("cannot accept a connection from another node", "err", err)
			}
			if !artifact.Sleep(l.ctx, wait) {
				return
			}
			wait = min(2*wait, time.Second)
			continue
		}
		wait = firstWait

		c := &conn{Conn: nc, link: l}
		if !l.conns.add(c, true) {
			// Adding also fails during shutdown, which should not be logged as too many
			// connections.
			if l.ctx.Err() == nil {
				l.logRefusal(nc.RemoteAddr().String(), Refuse(Busy, "there are %d connections already, the most that this node holds",
					maxConns))
			}
			nc.Close()
			continue
		}

		l.wg.Go(func() { l.handshake(c) })
		if old := l.conns.excess(); old != nil {
			l.logRefusal(old.RemoteAddr().String(), Refuse(Busy, "a handshake was cut off: it was the oldest of more than %d at the same time",
				maxHandshakes))
			old.Close()
		}
	}
}

// handshake performs the TLS handshake on an accepted connection, and passes the connection to the
// Raft or HTTP server according to the negotiated protocol.
func (l *Link) handshake(c *conn) {
	ctx, cancel := context.WithTimeout(l.ctx, l.config.handshake)
	defer cancel()

	var offer clientOffer
	tc := tls.Server(c, l.serverTLS(&offer))
	if err := tc.HandshakeContext(ctx); err != nil {
		if r := refusedAccept(err, offer, l.config.Credentials.Name(), l.config.now()); r != nil {
			l.logRefusal(c.RemoteAddr().String(), r)
		} else {
			l.log.Debug("a handshake was cut off", "from", c.RemoteAddr().String(), "err", err)
		}
		l.linger(ctx, c)
		return
	}

	state := tc.ConnectionState()
	busy := l.conns.countPeer(c, state.PeerCertificates[0].Subject.CommonName)
	switch state.NegotiatedProtocol {
	case protoRaft:
		l.acceptRaft(ctx, c, tc, busy)
	case protoH2, protoHTTP:
		l.conns.established(c, "")
		if !l.web.give(ctx, tc) {
			tc.Close()
		}
	default:
		l.logRefusal(c.RemoteAddr().String(), Refuse(WrongProtocol, "the other end names no protocol (ALPN): it is not a node, or has an incompatible version"))
		tc.Close()
	}
}

// linger drains and then closes a connection, so that the other end can still read the refusal.
// Closing with unread input would send a TCP reset, which can discard the refusal.
func (l *Link) linger(ctx context.Context, c *conn) {
	defer c.Close()
	if t, ok := c.Conn.(*net.TCPConn); ok {
		t.CloseWrite()
	}

	deadline, _ := ctx.Deadline()
	if soon := time.Now().Add(time.Second); deadline.IsZero() || soon.Before(deadline) {
		deadline = soon
	}

	c.SetReadDeadline(deadline)
	io.Copy(io.Discard, io.LimitReader(c.Conn, 64<<10))
}

func refuseBusy() *Refusal {
	return Refuse(Busy, "the caller has more than %d connections to this node: close some, or see which program keeps them open",
		maxPerPeer)
}

func offerOf(h *tls.ClientHelloInfo) clientOffer {
	isOurs := func(proto string) bool { return proto == protoRaft || proto == protoH2 || proto == protoHTTP }
	offer := clientOffer{
		oldTLS:        !slices.Contains(h.SupportedVersions, tls.VersionTLS13),
		wrongProtocol: !slices.ContainsFunc(h.SupportedProtos, isOurs),
	}

	if name, isNode := strings.CutSuffix(h.ServerName, serverSuffix); isNode {
		offer.name = name
	}
	return offer
}

// handoff is a net.Listener that yields connections whose handshake has already completed.
type handoff struct {
	ch   chan net.Conn
	done chan struct{}
	once sync.Once
	addr net.Addr
}

func newHandoff(addr net.Addr) *handoff {
	return &handoff{ch: make(chan net.Conn), done: make(chan struct{}), addr: addr}
}

// give passes a connection to a caller of Accept. It returns false if the listener is closed or ctx
// is done first.
func (h *handoff) give(ctx context.Context, c net.Conn) bool {
	select {
	case h.ch <- c:
		return true
	case <-h.done:
	case <-ctx.Done():
	}
	return false
}

func (h *handoff) Accept() (net.Conn, error) {
	select {
	case c := <-h.ch:
		return c, nil
	case <-h.done:
		return nil, net.ErrClosed
	}
}

func (h *handoff) Close() error {
	h.once.Do(func() { close(h.done) })
	return nil
}

func (h *handoff) Addr() net.Addr { return h.addr }
