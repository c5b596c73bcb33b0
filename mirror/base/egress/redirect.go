package egress

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// MaxRedirects is how many redirects [Follow] follows for one request.
const MaxRedirects = 5

// Origin returns the scheme, host and port of u as a URL, or "" if u has no host. A credential is
// bound to an origin. The host is in lower case, and the scheme's default port is left out.
func Origin(u *url.URL) string {
	if u.Host == "" {
		return ""
	}

	host := strings.TrimSuffix(strings.ToLower(u.Host), ":")
	if port, ok := defaultPorts[u.Scheme]; ok {
		host = strings.TrimSuffix(host, ":"+port)
	}
	return u.Scheme + "://" + host
}

// Hop is one of the requests of [Follow].
type Hop struct {
	URL  *url.URL
	From *url.URL // the URL that has redirected here; nil for the first request
	// IsAway is true once a redirect has left the first origin, even if a later one leads back. Such a
	// request must carry no credential.
	IsAway bool

	status int // of the redirect that has led here
}

// Refuse returns the error for a redirect that is not followed.
func (h Hop) Refuse(reason error) error { return &RedirectError{Status: h.status, Err: reason} }

// RedirectError explains why a redirect was not followed.
type RedirectError struct {
	Status int
	Err    error
}

func (e *RedirectError) Error() string { return e.Err.Error() }

// IsRedirect reports whether a response with this status names another URL for its request.
func IsRedirect(status int) bool {
	switch status {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther,
		http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return true
	}
	return false
}

// Follow calls send for target and for each redirect, and returns the first other response. Unlike
// [http.Client], it carries no header over, and its errors quote no URL, which may be signed.
func Follow(target *url.URL, send func(Hop) (*http.Response, error)) (*http.Response, error) {
	hop := Hop{URL: target}
	for range MaxRedirects + 1 {
		resp, err := send(hop)
		if err != nil {
			return nil, err
		}
		if !IsRedirect(resp.StatusCode) {
			return resp, nil
		}
		resp.Body.Close()

		hop.From, hop.status = hop.URL, resp.StatusCode
		if hop.URL, err = resolveLocation(hop.From, resp.Header.Get("Location")); err != nil {
			return nil, hop.Refuse(err)
		}
		hop.IsAway = hop.IsAway || Origin(hop.URL) != Origin(target)
	}
	return nil, hop.Refuse(fmt.Errorf("more than %d redirects", MaxRedirects))
}

// resolveLocation resolves a Location header. It strips a user name and password, because only the
// operator may supply credentials.
func resolveLocation(from *url.URL, location string) (*url.URL, error) {
	to, err := from.Parse(location)
	switch {
	case err != nil, location == "":
		return nil, errors.New("a redirect without a usable location")
	case to.Scheme != "https" && to.Scheme != "http", to.Hostname() == "":
		return nil, errors.New("a redirect to a URL that is not https or http")
	}

	to.User = nil
	to.Fragment = ""
	return to, nil
}
