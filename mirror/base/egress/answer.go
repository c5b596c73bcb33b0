package egress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// Error means that a request has ended at an HTTP proxy. It says nothing about the host, or about
// the credential for the host.
type Error struct {
	Host   string // the host that the request was for
	Status int    // the status of the proxy's answer; 0 if there was none
	Page   bool   // the proxy has read the request, so the answer may concern only its path
	Err    error  // why there was no answer
}

// Error returns what the proxy did, and the remedy.
func (e *Error) Error() string {
	if e.Status == 0 {
		return fmt.Sprintf("the HTTP proxy cannot be reached: %v; %s", e.Err, e.Remedy())
	}
	return fmt.Sprintf("the HTTP proxy answers %d %s in place of %s; %s",
		e.Status, http.StatusText(e.Status), e.Host, e.Remedy())
}

// Unwrap returns why there was no answer, or nil.
func (e *Error) Unwrap() error { return e.Err }

// Remedy says what the operator can do. It names no host.
func (e *Error) Remedy() string {
	switch {
	case e.Status == 0:
		return "check the proxy, and its address in HTTPS_PROXY or HTTP_PROXY"
	case e.Status == http.StatusProxyAuthRequired || e.Status == http.StatusUnauthorized:
		return "check the proxy's user and password in HTTPS_PROXY or HTTP_PROXY"
	case e.isTransient():
		return "check that the proxy can reach the host, or add an internal host to NO_PROXY"
	}
	return "have the host allowed at the proxy, or add an internal host to NO_PROXY"
}

func (e *Error) isTransient() bool {
	isBusy := e.Status == http.StatusRequestTimeout || e.Status == http.StatusTooManyRequests
	return e.Status == 0 || isBusy || e.Status >= http.StatusInternalServerError
}

// Of returns the Error in err, or nil.
func Of(err error) *Error {
	e, _ := errors.AsType[*Error](err)
	return e
}

// IsRefusal reports whether err lasts until an operator changes the proxy or its variables.
func IsRefusal(err error) bool {
	e := Of(err)
	return e != nil && !e.isTransient() || errors.Is(err, ErrMalformed)
}

// BlockHint returns a hint to append to the message about a refusal from a URL, or "" if the URL uses no
// proxy. The refusal may be the proxy's, because [Checked] cannot recognize every block page.
func BlockHint(rawURL string) string {
	if !IsProxied(rawURL) {
		return ""
	}
	return "; if the credential is valid, the HTTP proxy may block the host"
}

// CheckTunnel is an [http.Transport.OnProxyConnectResponse]. Only the proxy can answer a CONNECT.
func CheckTunnel(_ context.Context, _ *url.URL, connect *http.Request, resp *http.Response) error {
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	return &Error{Host: strings.TrimSuffix(connect.Host, ":443"), Status: resp.StatusCode}
}

// Checked returns a transport that gives an [*Error] for a proxy's own page, and for a proxy that
// cannot be reached. If next is nil, it uses [http.DefaultTransport].
func Checked(next http.RoundTripper) http.RoundTripper {
	return checked{cmp.Or(next, http.DefaultTransport)}
}

type checked struct{ next http.RoundTripper }

func (c checked) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := c.next.RoundTrip(req)
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "proxyconnect" {
		return nil, &Error{Host: req.URL.Host, Err: dial.Err}
	}
	if err != nil || !isProxyPage(req, resp) {
		return resp, err
	}

	resp.Body.Close()
	return nil, &Error{Host: req.URL.Host, Status: resp.StatusCode, Page: true}
}

// CloseIdleConnections keeps [http.Client.CloseIdleConnections] working.
func (c checked) CloseIdleConnections() { (&http.Client{Transport: c.next}).CloseIdleConnections() }

// isProxyPage reports whether a proxy has made the answer. A block page can have any status, also
// 200 and 404. Via proves nothing, because a proxy adds it to the host's answers too.
func isProxyPage(req *http.Request, resp *http.Response) bool {
	if resp.StatusCode == http.StatusUnauthorized { // a reverse proxy checks the host's credential
		return false
	}

	reasons := strings.Join(resp.Header.Values("Proxy-Status"), ",") // RFC 9209
	isMarked := resp.Header.Get("X-Squid-Error") != "" || strings.Contains(reasons, "error=http_request_denied")
	return (isMarked || resp.StatusCode == http.StatusProxyAuthRequired) && IsProxied(req.URL.String())
}
