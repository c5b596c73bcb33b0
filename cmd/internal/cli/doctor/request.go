package doctor

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/upstream"
)

// get fetches a path, and records the DNS lookups and TLS handshakes that succeed on the way.
func (c *checker) get(ctx context.Context, site *upstream.Endpoint, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	// A dial can outlive its request, and call these hooks even after Run has returned the report.
	// The hooks therefore write to a separate checker, whose findings are copied below.
	var traced checker
	var host atomic.Value
	trace := &httptrace.ClientTrace{
		DNSStart: func(i httptrace.DNSStartInfo) { host.Store(i.Host) },
		DNSDone: func(i httptrace.DNSDoneInfo) {
			if i.Err == nil {
				traced.ok("dns", "%s resolves", host.Load())
			}
		},
		TLSHandshakeDone: func(s tls.ConnectionState, err error) {
			if err == nil && len(s.PeerCertificates) > 0 {
				traced.ok("tls", "%s has a trusted certificate, issued by %s",
					cmp.Or(s.ServerName, site.String()), s.PeerCertificates[0].Issuer)
			}
		},
	}

	body, err := site.Get(httptrace.WithClientTrace(ctx, trace), path, maxResponse)
	c.merge(&traced)
	return body, err
}

// addFailedRequest records a failed request, with advice that mentions the flag that configured the
// URL. DNS and TLS errors are filed under the "dns" and "tls" checks instead of the given one.
func (c *checker) addFailedRequest(check, flag string, err error) {
	if c.addIfProxyError(Fail, check, err) {
		return
	}

	var (
		dnsErr       *net.DNSError
		authorityErr x509.UnknownAuthorityError
		certErr      *tls.CertificateVerificationError
		upstreamErr  *upstream.Error
	)
	answered := errors.As(err, &upstreamErr) && upstreamErr.Status != 0
	useProxy, viaProxy := "; if this network needs a proxy, set HTTPS_PROXY", ""
	if upstreamErr != nil && egress.IsProxied(upstreamErr.URL) {
		useProxy, viaProxy = "", "; the request went through the HTTP proxy, which may be the cause"
	}

	failedCheck := check
	advice := "check the URL in " + flag + " and the firewall" + useProxy
	switch {
	case errors.As(err, &dnsErr):
		failedCheck = "dns"
		advice = "check the host name and /etc/resolv.conf" + useProxy
	case errors.As(err, &authorityErr), errors.As(err, &certErr):
		failedCheck = "tls"
		advice = egress.CertificateAdvice(err)
	case answered && upstreamErr.Status == http.StatusProxyAuthRequired:
		advice = "set the user and password of the proxy in HTTPS_PROXY"
	case errors.Is(err, artifact.ErrPolicy):
		advice = "check the credentials in " + flag + " or its file, and whether the server allows this machine"
	case errors.Is(err, artifact.ErrMalformed), artifact.IsAbsent(err):
		advice = "check the URL in " + flag + "; a login page or another service may be responding"
	case answered:
		advice = "the server has a problem; try again later, or contact its operator"
	}

	c.add(Fail, failedCheck, advice+viaProxy, "%v", err)
	if failedCheck != check {
		c.skip(check, "a host of %s is unreachable; see %s", flag, failedCheck)
	}
}
