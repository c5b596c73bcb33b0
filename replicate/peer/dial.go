package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/egress"
)

// serverSuffix is appended to the client's Credentials.Name to form the TLS server name (SNI). The
// name arrives in the first handshake message, so the server can report that the client has a
// different cluster token even if the client then aborts the handshake.
const serverSuffix = ".modmirror.internal"

// dialTLS connects to addr and performs a TLS handshake for the given ALPN protocol.
func (l *Link) dialTLS(ctx context.Context, addr, proto string, stall time.Duration) (*tls.Conn, error) {
	nc, err := l.config.connect(ctx, addr)
	if err != nil {
		return nil, err
	}
	if connected, ok := ctx.Value(connectedKey).(*atomic.Bool); ok {
		connected.Store(true)
	}

	c := &conn{Conn: nc, link: l}
	if !l.conns.addOutgoing(c) {
		nc.Close()
		return nil, net.ErrClosed
	}

	ctx, cancel := context.WithTimeout(ctx, l.config.handshakeTimeout)
	defer cancel()
	tc := tls.Client(c, l.clientTLS(proto))
	if err := tc.HandshakeContext(ctx); err != nil {
		c.Close()
		if r := refuseUnusable(l.config.Credentials); r != nil {
			err = r
		}
		err = l.explainDialError(err, addr)
		l.metrics.dialRefused(ClassOf(err))
		return nil, err
	}

	c.stallTimeout = stall
	return tc, nil
}

func (l *Link) clientTLS(proto string) *tls.Config {
	creds := l.config.Credentials
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{proto},
		ServerName: creds.Name() + serverSuffix,
		Time:       l.config.now,

		DynamicRecordSizingDisabled: true, // or [Link.Test] would send only small packets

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
				return Refuse(WrongProtocol, "the node there does not speak %s: it runs an incompatible version", proto)
			}
			return nil
		},
	}
}

// explainDialError converts the error from an outgoing TLS handshake into a *Refusal, if the cause
// is recognized. Other errors are returned unchanged.
func (l *Link) explainDialError(err error, addr string) error {
	var leaf *x509.Certificate
	if cert, err := l.config.Credentials.Certificate(); err == nil {
		leaf = cert.Leaf
	}
	return dialRefusal(err, addr, leaf, l.config.now())
}

func (l *Link) newControlTransport() *egress.Transport {
	control := egress.NewTransport(egress.Options{Direct: true})
	control.Protocols.SetHTTP1(false)
	control.DialTLSContext = l.dialFunc(protoH2, noStallTimeout)
	control.HTTP2.WriteByteTimeout = stallTimeout
	control.MaxConnsPerHost = 2 // without a limit, each request of a burst would start its own handshake
	control.DisableCompression = true
	return control
}

func (l *Link) newBulkTransport() *egress.Transport {
	bulk := egress.NewTransport(egress.Options{Direct: true, HTTP1: true, IdleConns: maxBulkConns})
	bulk.DialTLSContext = l.dialFunc(protoHTTP, stallTimeout)
	bulk.MaxConnsPerHost = maxBulkConns
	bulk.IdleConnTimeout = idleTimeout - 10*time.Second // before the other node closes the connection
	bulk.DisableCompression = true
	bulk.WriteBufferSize, bulk.ReadBufferSize = 64<<10, 64<<10
	return bulk
}

// dialFunc adapts [Link.dialTLS] for use as [http.Transport.DialTLSContext].
func (l *Link) dialFunc(proto string, stall time.Duration) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) {
		tc, err := l.dialTLS(ctx, addr, proto, stall)
		if err != nil {
			return nil, err // avoid returning a nil *tls.Conn as a non-nil net.Conn
		}
		return tc, nil
	}
}

// Network provides the raw connections for a Link. All addresses must have the form host:port,
// including those that the connections report.
type Network interface {
	// Listen returns a listener whose Accept fails with [net.ErrClosed] once it is closed.
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// tcp is the real network.
type tcp struct{}

// Listen probes accepted connections too, because dead ones count towards maxPerPeer.
func (tcp) Listen(addr string) (net.Listener, error) {
	config := net.ListenConfig{KeepAliveConfig: egress.KeepAlive()}
	return config.Listen(context.Background(), "tcp", addr)
}

func (tcp) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return egress.NewDialer(nil).DialContext(ctx, "tcp", addr)
}
