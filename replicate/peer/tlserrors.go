package peer

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"time"
)

// TLS alerts (RFC 8446, section 6).
const (
	alertHandshakeFailure = 40
	alertBadCertificate   = 42
	alertExpired          = 45
	alertUnknown          = 46
	alertUnknownCA        = 48
	alertProtocolVersion  = 70
	alertNoCertificate    = 116
	alertNoProtocol       = 120
)

// isAlert reports whether the other end sent one of these alerts. crypto/tls does not export the
// type of a received alert, so isAlert compares the error's text with the text of the corresponding
// tls.AlertError.
func isAlert(err error, codes ...uint8) bool {
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || op.Op != "remote error" {
		return false
	}
	return slices.ContainsFunc(codes, func(c uint8) bool { return op.Err.Error() == tls.AlertError(c).Error() })
}

// describeCredentials returns a human-readable description of a Credentials.Name.
func describeCredentials(name string) string {
	if f, ok := strings.CutPrefix(name, tokenLabel); ok {
		return "the cluster token " + f
	}
	return "certificates from files (--peer-ca, --peer-cert, --peer-key)"
}

const sameTokenAdvice = "give all nodes the same token (--cluster-token-file), or certificates of the same CA"

// verifyChain verifies the other end's certificate chain, and returns a refusal if it is invalid.
func verifyChain(chain []*x509.Certificate, c Credentials, now time.Time, use x509.ExtKeyUsage) *Refusal {
	if len(chain) == 0 {
		return Refuse(NoCertificate, "no certificate was shown: only nodes of the cluster can connect here, with its token or a certificate; other programs use the public port")
	}

	pool := x509.NewCertPool()
	for _, cert := range chain[1:] {
		pool.AddCert(cert)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots:         c.Roots(),
		Intermediates: pool,
		CurrentTime:   now,
		KeyUsages:     []x509.ExtKeyUsage{use},
	})
	if err == nil {
		return nil
	}
	return refuseCertificate(err, chain[0], c.Name(), now)
}

func refuseCertificate(err error, leaf *x509.Certificate, ours string, now time.Time) *Refusal {
	if e, ok := errors.AsType[x509.CertificateInvalidError](err); ok && e.Reason == x509.Expired {
		return Refuse(ExpiredCertificate, "the certificate of %s is valid from %s to %s, but the verifying node's clock shows %s: set the clocks of both machines; if they are right, renew the file that --peer-cert names",
			leaf.Subject.CommonName,
			leaf.NotBefore.UTC().Format(time.RFC3339), leaf.NotAfter.UTC().Format(time.RFC3339),
			// Omit the seconds, so that repeated refusals have the same text and are logged only
			// once a minute.
			now.UTC().Format("2006-01-02T15:04Z"))
	}
	if theirs := nameOf(leaf); theirs != ours {
		return refuseToken(theirs, ours)
	}
	return Refuse(ForeignCertificate, "the certificate of %s is signed by %s, which is not the authority that is trusted here (%v): %s",
		leaf.Subject.CommonName, leaf.Issuer.CommonName, err, sameTokenAdvice)
}

func refuseToken(theirs, ours string) *Refusal {
	return Refuse(WrongToken, "the two nodes do not have the same token: one uses %s, the other %s: %s",
		describeCredentials(theirs), describeCredentials(ours), sameTokenAdvice)
}

// refuseUnusable returns a refusal if crypto/tls cannot use this end's certificate with any peer.
// For example, GODEBUG=tlsauth=no256ecc forbids the Ed25519 keys that come from the cluster token.
// The error of crypto/tls names the setting, but the alert of a failed handshake does not.
func refuseUnusable(c Credentials) *Refusal {
	cert, err := c.Certificate()
	if err != nil {
		return nil // the handshake has reported that error
	}

	anyPeer := tls.ClientHelloInfo{
		SupportedVersions: []uint16{tls.VersionTLS13},
		SignatureSchemes: []tls.SignatureScheme{
			tls.Ed25519, tls.PSSWithSHA256, tls.MLDSA44, tls.MLDSA65, tls.MLDSA87,
			tls.ECDSAWithP256AndSHA256, tls.ECDSAWithP384AndSHA384, tls.ECDSAWithP521AndSHA512,
		},
	}
	err = anyPeer.SupportsCertificate(cert)
	if err == nil {
		return nil
	}
	return Refuse(WrongProtocol, "this process cannot use its %v key for the internal port (%v): "+
		"if GODEBUG forbids it, remove that setting, "+
		"or give all nodes and commands certificates with an allowed type of key (--peer-ca, --peer-cert, --peer-key)",
		cert.Leaf.PublicKeyAlgorithm, err)
}

// clientOffer summarizes a client's TLS ClientHello, to help explain a failed handshake.
type clientOffer struct {
	name          string // the client's Credentials.Name
	oldTLS        bool   // the client does not support TLS 1.3
	wrongProtocol bool   // the client offered none of our ALPN protocols
}

// acceptRefusal converts the error from an incoming TLS handshake into a refusal. It returns nil if
// the connection was simply interrupted.
func acceptRefusal(err error, offer clientOffer, ours string, now time.Time) *Refusal {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r
	}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(e.UnverifiedCertificates) > 0 {
		return refuseCertificate(err, e.UnverifiedCertificates[0], ours, now)
	}

	var notTLS tls.RecordHeaderError
	switch {
	case offer.oldTLS, errors.As(err, &notTLS):
		return Refuse(OldTLS, "the other end does not speak TLS 1.3: this is the port for the nodes of the cluster; other programs use the public port")
	case offer.wrongProtocol:
		return Refuse(WrongProtocol, "the other end speaks none of the protocols of this port: it is not a node, or has an incompatible version")
	case isAlert(err, alertBadCertificate, alertExpired, alertUnknown, alertUnknownCA):
		if offer.name != ours && offer.name != "" {
			return refuseToken(offer.name, ours)
		}
		return Refuse(ForeignCertificate, "the dialing node does not accept this node's certificate, its log says why: %s; and set the clocks of both machines",
			sameTokenAdvice)
	}
	return nil
}

// dialRefusal converts the error from an outgoing TLS handshake into a refusal by the node at addr.
// Unrecognized errors are returned unchanged.
func dialRefusal(err error, addr string, leaf *x509.Certificate, now time.Time) error {
	if _, ok := errors.AsType[*Refusal](err); ok {
		return err
	}

	var r *Refusal
	switch {
	case isAlert(err, alertExpired) && leaf != nil:
		r = refuseCertificate(x509.CertificateInvalidError{Cert: leaf, Reason: x509.Expired}, leaf, "", now)
	case isAlert(err, alertUnknownCA, alertBadCertificate, alertUnknown):
		r = Refuse(ForeignCertificate, "it does not accept this node's certificate (%v), its log says why: %s",
			err, sameTokenAdvice)
	case isAlert(err, alertNoCertificate):
		r = Refuse(NoCertificate, "it requires a certificate, but this node did not present one")
	case isAlert(err, alertProtocolVersion):
		r = Refuse(OldTLS, "it does not speak TLS 1.3: is this the address of another node's --peer-listen?")
	case isAlert(err, alertHandshakeFailure):
		r = Refuse(WrongProtocol, "it has no TLS algorithm in common with this node: "+
			"check GODEBUG on both machines for tlsauth and tlskex, which restrict the algorithms, "+
			"and that this is the address of another node's --peer-listen")
	case isAlert(err, alertNoProtocol):
		r = Refuse(WrongProtocol, "it speaks none of the protocols that nodes speak: is this the address of another node's --peer-listen, and of a compatible version?")
	default:
		var notTLS tls.RecordHeaderError
		if !errors.As(err, &notTLS) {
			return err
		}
		r = Refuse(OldTLS, "it does not speak TLS: is this the address of another node's --peer-listen, or of its public port?")
	}

	r.By = addr
	return r
}
