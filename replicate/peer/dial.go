package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"syscall"
	"time"
)

// serverSuffix is appended to the client's Credentials.Name to form the TLS server name (SNI). This
// lets the server report a token mismatch even if the client aborts the handshake.
const serverSuffix = ".modmirror.internal"

// dialTLS connects to addr and performs a TLS handshake for the given ALPN protocol.
func (l *Link) dialTLS(ctx context.Context, addr, proto string, stall time.Duration) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, l.config.handshake)
	defer cancel()

	nc, err := l.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: nc, link: l}
	if !l.conns.add(c, false) {
		nc.Close()
		return nil, net.ErrClosed
	}

	tc := tls.Client(c, l.clientTLS(proto))
	if err := tc.HandshakeContext(ctx); err != nil {
		c.Close()
		err = l.refusedDial(err, addr)
		l.metrics.dialRefused(ClassOf(err))
		return nil, err
	}

	c.stall = stall
	return tc, nil
}

// noRouteAfter is how long a host may take to accept or refuse a connection before it is considered
// unreachable.
const noRouteAfter = 2 * time.Second

// dial connects to addr, and records in l.noRoute whether the host responded at all. This
// distinguishes network failures from process failures: a reachable host accepts or refuses the
// connection even if its node has stopped or hangs.
func (l *Link) dial(ctx context.Context, addr string) (net.Conn, error) {
	ignored := time.AfterFunc(noRouteAfter, func() { l.noRoute.Store(addr, true) })
	nc, err := l.config.Network.Dial(ctx, addr)
	ignored.Stop()

	switch {
	case errors.Is(err, syscall.ENETUNREACH), errors.Is(err, syscall.EHOSTUNREACH):
		l.noRoute.Store(addr, true)
	case err == nil, errors.Is(err, syscall.ECONNREFUSED):
		l.noRoute.Delete(addr)
	}
	return nc, err
}

func (l *Link) clientTLS(proto string) *tls.Config {
	creds := l.config.Credentials
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{proto},
		ServerName: creds.Name() + serverSuffix,
		Time:       l.config.now,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return creds.Certificate()
		},
		// The default verification would require a matching host name, which node certificates need
		// not have. VerifyConnection checks the chain, validity period and key usage instead.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if r := verifyChain(s.PeerCertificates, creds, l.config.now(), x509.ExtKeyUsageServerAuth); r != nil {
				return r
			}
			if s.NegotiatedProtocol != proto {
				return Refuse(WrongProtocol, "the node there does not speak %s: it runs a version that is too different", proto)
			}
			return nil
		},
	}
}

func (l *Link) refusedDial(err error, addr string) error {
	var leaf *x509.Certificate
	if cert, err := l.config.Credentials.Certificate(); err == nil {
		leaf = cert.Leaf
	}
	return refusedDial(err, addr, leaf, l.config.now())
}
