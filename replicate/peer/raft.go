package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// Raft returns the listener for incoming Raft streams. It yields only connections that have been
// authenticated as coming from a node of this cluster.
func (l *Link) Raft() net.Listener { return l.raftListener }

// acceptRaft exchanges [Hello] messages on an incoming Raft stream after the TLS handshake. If the
// remote node is admitted, acceptRaft passes the stream to the Raft listener.
func (l *Link) acceptRaft(ctx context.Context, c *conn, tc *tls.Conn, busy bool) {
	deadline, _ := ctx.Deadline()
	tc.SetDeadline(deadline)
	f, err := readFrame(tc)

	var refusal *Refusal
	_, isNet := errors.AsType[net.Error](err)
	disconnected := isNet || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	linkClosed := err != nil && l.ctx.Err() != nil
	switch {
	case disconnected || linkClosed:
		tc.Close() // the connection is broken, so no refusal can be sent
		return
	case err != nil:
		refusal = Refuse(WrongProtocol, "%v: the two nodes run incompatible versions", err)
	case busy:
		refusal = refuseBusy()
	default:
		refusal = l.admit(ctx, f.Hello, f.To, asMember)
	}
	if refusal != nil {
		l.logRefusal(c.RemoteAddr().String(), refusal)
	}

	err = writeFrame(tc, frame{Hello: l.Self(), Refused: refusal})
	if refusal != nil || err != nil {
		tc.CloseWrite()
		l.drainAndClose(ctx, c)
		return
	}

	tc.SetDeadline(time.Time{})
	l.conns.markEstablished(c, f.Hello.Node)
	c.setSender(f.Hello, kindRaft)
	if !l.raftListener.deliver(ctx, tc) {
		tc.Close()
	}
}

// DialRaft opens a Raft stream to node at addr. It fails if another node answers there.
func (l *Link) DialRaft(ctx context.Context, node, addr string) (net.Conn, error) {
	if r := l.retiredRefusal(); r != nil {
		return nil, r
	}

	tc, err := l.dialTLS(ctx, addr, protoRaft, noStallTimeout)
	if err != nil {
		return nil, fmt.Errorf("raft stream to node %s at %s: %w", short(node), addr, err)
	}

	ctx, cancel := context.WithTimeout(ctx, l.config.handshakeTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { tc.NetConn().SetDeadline(expiredDeadline) })
	err = l.exchangeFrames(tc, node, addr)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		tc.NetConn().Close() // tc.Close would wait to send close_notify
		if ctx.Err() != nil && ClassOf(err) == "" {
			err = context.Cause(ctx)
		}
		l.metrics.dialRefused(ClassOf(err))
		return nil, fmt.Errorf("raft stream to node %s at %s: %w", short(node), addr, err)
	}

	tc.SetDeadline(time.Time{})
	return tc, nil
}

// exchangeFrames sends this node's hello on an outgoing Raft stream, and checks the response.
func (l *Link) exchangeFrames(tc *tls.Conn, node, addr string) error {
	writeErr := writeFrame(tc, frame{To: node, Hello: l.Self()})
	// Read even if the write failed, because the other end may have sent a refusal before closing.
	f, err := readFrame(tc)
	switch {
	case err != nil && writeErr != nil &&
		isAlert(writeErr, alertBadCertificate, alertExpired, alertUnknown, alertUnknownCA):
		return l.explainDialError(writeErr, addr)
	case err != nil:
		return l.explainDialError(err, addr)
	case f.Refused != nil:
		f.Refused.By = addr
		return f.Refused
	case writeErr != nil:
		return writeErr
	}

	if r := l.checkResponder(f.Hello, node, addr, asMember); r != nil {
		return r
	}
	if l.config.Check != nil {
		if err := l.config.Check(f.Hello); err != nil {
			return asRefusal(err)
		}
	}

	c := tc.NetConn().(*conn)
	l.conns.markEstablished(c, node)
	c.setSender(f.Hello, kindRaft)
	return nil
}
