package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/report/trace"
)

// follow sends a request to target, and follows redirects. No header is carried over from one hop
// to the next. Once a redirect has left the upstream's origin, login is no longer sent, even if a
// later redirect leads back.
func (s *httpSource) follow(ctx context.Context, q request, target *url.URL,
	login credential.Login) (*http.Response, error) {
	filePath := strings.TrimPrefix(target.Path, strings.TrimSuffix(s.base.Path, "/"))
	// A redirect must not lead to an address that is more internal than the upstream's own, for
	// example from a public address to a loopback address.
	ceiling := publicAddr // the class of the upstream's address; set by the first request
	away := false         // whether any redirect has left the upstream's origin
	status := 0           // the status of the last redirect

	for hop := 0; ; hop++ {
		away = away || origin(target) != origin(s.base)
		req := &http.Request{Method: http.MethodGet, URL: target, Header: make(http.Header)}
		req.Header.Set("User-Agent", s.config.UserAgent)
		req.Header.Set("Accept-Encoding", "identity")
		setRange(req.Header, q)
		if s.private && q.kind == "list" {
			req.Header.Set(artifact.NotesHeader, "true")
		}
		if s.addHeaders != nil {
			s.addHeaders(ctx, req.Header, q)
		}

		var call *trace.Call
		if s.isPrimary && hop == 0 { // the ids must not follow a redirect
			call = trace.BeginCall(ctx, trace.Primary, req.Header)
		}

		var resp *http.Response
		var err error
		if away {
			resp, err = s.network.roundTripRestricted(req.WithContext(ctx), ceiling)
		} else {
			if !login.IsZero() {
				req.Header.Set("Authorization", login.Authorization())
			}
			resp, ceiling, err = s.network.roundTrip(req.WithContext(ctx))
		}
		call.End(resp)

		if errors.Is(err, errInnerAddress) {
			err = fmt.Errorf("a redirect to %s://%s %w", target.Scheme, target.Host, errInnerAddress)
			return nil, &redirectError{status: status, err: err}
		}
		if err != nil || !isRedirect(resp.StatusCode) {
			return resp, err
		}

		resp.Body.Close()
		status = resp.StatusCode
		next, err := redirectTarget(target, resp.Header.Get("Location"))
		if err == nil && hop == maxRedirects {
			err = fmt.Errorf("more than %d redirects", maxRedirects)
		}
		if err == nil && s.leaksName(next, filePath) {
			err = fmt.Errorf("a redirect to %s, another module proxy, which would learn the name of a private module",
				next.Host)
		}
		if err != nil {
			return nil, &redirectError{status: status, err: err}
		}
		target = next
	}
}

// redirectError explains why a redirect was not followed.
type redirectError struct {
	status int
	err    error
}

func (e *redirectError) Error() string { return e.err.Error() }

// leaksName reports whether a redirect to next would reveal the name of a private module to
// another module proxy. It assumes that next is a proxy if its URL ends in the requested path.
func (s *httpSource) leaksName(next *url.URL, path string) bool {
	return s.private && origin(next) != origin(s.base) && strings.HasSuffix(next.Path, path)
}

func isRedirect(status int) bool {
	switch status {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther,
		http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return true
	}
	return false
}

// redirectTarget resolves a Location header relative to from. The target must use https, or stay on
// the http origin that the operator has configured. Any user name and password are stripped,
// because only the operator may supply credentials. Errors mention only the host, because the URL
// often contains a signature that works like a password.
func redirectTarget(from *url.URL, location string) (*url.URL, error) {
	to, err := from.Parse(location)
	switch {
	case err != nil || location == "":
		return nil, errors.New("a redirect without a usable location")
	case to.Scheme != "https" && to.Scheme != "http" || to.Hostname() == "":
		return nil, errors.New("a redirect to a URL that is not https or http")
	case to.Scheme == "http" && origin(to) != origin(from):
		return nil, fmt.Errorf("a redirect from %s to http://%s: "+
			"unencrypted redirects must stay on the upstream's host and port", from.Scheme, to.Host)
	}

	to.User = nil
	to.Fragment = ""
	return to, nil
}

// origin returns the scheme, host and port of u. A credential is bound to an origin.
func origin(u *url.URL) string {
	return u.Scheme + "://" + strings.ToLower(u.Hostname()) + ":" + port(u)
}

func port(u *url.URL) string {
	switch {
	case u.Port() != "":
		return u.Port()
	case u.Scheme == "https":
		return "443"
	}
	return "80"
}
