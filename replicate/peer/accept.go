package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/task"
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
			if l.logLimit.allow("accept", time.Now()) {
				l.log.Warn("cannot accept a connection from another node", "err", err)
			}
			if !task.Sleep(l.ctx, wait) {
				return
			}
			wait = min(2*wait, time.Second)
			continue
		}
		wait = firstWait

		c := &conn{Conn: nc, link: l}
		if !l.conns.addIncoming(c) {
			// addIncoming also fails during shutdown, which should not be logged as too many
			// connections.
			if l.ctx.Err() == nil {
				r := Refuse(Busy, "there are %d connections already, the most that this node accepts", maxConns)
				l.logRefusal(nc.RemoteAddr().String(), r)
			}
			nc.Close()
			continue
		}

		l.wg.Go(func() { l.handshake(c) })
		if old := l.conns.handshakeToAbort(); old != nil {
			r := Refuse(Busy, "a handshake was aborted: it was the oldest of more than %d at the same time",
				maxHandshakes)
			l.logRefusal(old.RemoteAddr().String(), r)
			old.Close()
		}
	}
}

// handshake performs the TLS handshake on an accepted connection, and passes the connection to the
// Raft or HTTP server according to the negotiated protocol.
func (l *Link) handshake(c *conn) {
	ctx, cancel := context.WithTimeout(l.ctx, l.config.handshakeTimeout)
	defer cancel()

	var offer clientOffer
	tc := tls.Server(c, l.serverTLS(&offer))
	if err := tc.HandshakeContext(ctx); err != nil {
		creds := l.config.Credentials
		if r := cmp.Or(acceptRefusal(err, offer, creds.Name(), l.config.now()), refuseUnusable(creds)); r != nil {
			l.logRefusal(c.RemoteAddr().String(), r)
		} else {
			l.log.Debug("a handshake was aborted", "from", c.RemoteAddr().String(), "err", err)
		}
		l.drainAndClose(ctx, c)
		return
	}

	state := tc.ConnectionState()
	busy := l.conns.countPeer(c, state.PeerCertificates[0].Subject.CommonName)
	switch state.NegotiatedProtocol {
	case protoRaft:
		l.acceptRaft(ctx, c, tc, busy)
	case protoH2, protoHTTP:
		const unknownNode = "" // an HTTP client identifies itself only with its first request
		l.conns.markEstablished(c, unknownNode)
		if !l.httpListener.deliver(ctx, tc) {
			tc.Close()
		}
	default:
		r := Refuse(WrongProtocol,
			"the other end names no protocol (ALPN): it is not a node, or has an incompatible version")
		l.logRefusal(c.RemoteAddr().String(), r)
		tc.Close()
	}
}

// drainAndClose drains and then closes a connection, so that the other end can still read the
// refusal. Closing with unread input would send a TCP reset, which can discard the refusal.
func (l *Link) drainAndClose(ctx context.Context, c *conn) {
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

// deliver passes a connection to a caller of Accept. It returns false if the listener is closed or
// ctx is done first.
func (h *handoff) deliver(ctx context.Context, c net.Conn) bool {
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

// serverTLS returns the TLS configuration for one handshake. It is not reused, because the
// credentials can change. The handshake records the client's capabilities in *offer, which helps to
// explain a failure.
func (l *Link) serverTLS(offer *clientOffer) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{protoRaft, protoH2, protoHTTP},
		Time:                   l.config.now,
		ClientCAs:              l.config.Credentials.Roots(),
		SessionTicketsDisabled: true, // no resumption, so every connection's certificate is verified

		DynamicRecordSizingDisabled: true, // or [Link.Test] would send only small packets

		// If the client sends a certificate, crypto/tls verifies it and reports any problem to the
		// client. A client without a certificate is rejected by VerifyConnection below.
		ClientAuth: tls.VerifyClientCertIfGiven,
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.VerifiedChains) == 0 {
				return verifyChain(nil, l.config.Credentials, l.config.now(), x509.ExtKeyUsageAny)
			}
			return nil
		},
		GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			*offer = offerOf(h)
			return nil, nil
		},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return l.config.Credentials.Certificate()
		},
	}
}
