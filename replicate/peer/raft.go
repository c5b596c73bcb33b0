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
func (l *Link) Raft() net.Listener { return l.raft }

// acceptRaft exchanges hellos on an incoming Raft stream after the TLS handshake. If the caller is
// admitted, it passes the stream to the Raft listener.
func (l *Link) acceptRaft(ctx context.Context, c *conn, tc *tls.Conn, busy bool) {
	deadline, _ := ctx.Deadline()
	tc.SetDeadline(deadline)
	f, err := readFrame(tc)

	var r *Refusal
	_, isNet := errors.AsType[net.Error](err)
	switch {
	case isNet, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), err != nil && l.ctx.Err() != nil:
		tc.Close() // the connection is broken, so no refusal can be sent
		return
	case err != nil:
		r = Refuse(WrongProtocol, "%v: the two nodes run versions that are too different", err)
	case busy:
		r = refuseBusy()
	default:
		r = l.admit(ctx, f.Hello, f.To, asMember)
	}
	if r != nil {
		l.logRefusal(c.RemoteAddr().String(), r)
	}

	err = writeFrame(tc, frame{Hello: l.Self(), Refused: r})
	if r != nil || err != nil {
		tc.CloseWrite()
		l.linger(ctx, c)
		return
	}

	tc.SetDeadline(time.Time{})
	l.conns.established(c, f.Hello.Node)
	c.setSender(f.Hello, kindRaft)
	if !l.raft.give(ctx, tc) {
		tc.Close()
	}
}

// DialRaft opens a Raft stream to node at addr. It fails if another node answers there.
func (l *Link) DialRaft(ctx context.Context, node, addr string) (net.Conn, error) {
	if r := l.retiredRefusal(); r != nil {
		return nil, r
	}

	ctx, cancel := context.WithTimeout(ctx, l.config.handshake)
	defer cancel()
	tc, err := l.dialTLS(ctx, addr, protoRaft, 0)
	if err != nil {
		return nil, fmt.Errorf("raft stream to node %s at %s: %w", short(node), addr, err)
	}

	stop := context.AfterFunc(ctx, func() { tc.NetConn().SetDeadline(time.Unix(1, 0)) })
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

func (l *Link) exchangeFrames(tc *tls.Conn, node, addr string) error {
	werr := writeFrame(tc, frame{To: node, Hello: l.Self()})
	// Read even if the write failed, because the other end may have sent a refusal before closing.
	f, err := readFrame(tc)
	switch {
	case err != nil && werr != nil && isAlert(werr, alertBadCertificate, alertExpired, alertUnknown, alertUnknownCA):
		return l.refusedDial(werr, addr)
	case err != nil:
		return l.refusedDial(err, addr)
	case f.Refused != nil:
		f.Refused.By = addr
		return f.Refused
	case werr != nil:
		return werr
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
	l.conns.established(c, node)
	c.setSender(f.Hello, kindRaft)
	return nil
}
