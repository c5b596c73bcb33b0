package auth

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
)

// sessionScheme marks an Authorization header set by [WithSession]. No client can send it, because
// the HTTP server refuses a header with a NUL byte.
const sessionScheme = "\x00session "

// WithSession returns a copy of r that is authenticated by the secret from a session cookie. Only
// browser routes may call it. A session secret is rejected if it arrives in any other way.
func WithSession(r *http.Request, secret string) *http.Request {
	r = r.Clone(r.Context())
	r.Header["Authorization"] = []string{sessionScheme + secret}
	return r
}

// fromCookie reports whether the given Authorization header was created by [WithSession].
func fromCookie(header string) bool { return strings.HasPrefix(header, sessionScheme) }

// checkSession rejects a session secret that was sent as a token, and a token that was sent as a
// session cookie.
func checkSession(reader Reader, header string) error {
	switch {
	case reader.Session && !fromCookie(header):
		return errors.New("this is the cookie of a browser, not a token")
	case !reader.Session && fromCookie(header):
		return errors.New("the cookie is not a session cookie")
	}
	return nil
}

// operatorHeader is the Authorization header that [OperatorRequest] sets. No client can send it,
// because the HTTP server refuses a header with a NUL byte.
const operatorHeader = "\x00operator"

var operator = Reader{
	Name:     "an operator",
	Read:     []string{private.All},
	patterns: []names.Pattern{names.StoredPattern(private.All)},
}

// OperatorRequest returns a request whose reader may read every private module. Only routes that
// need the cluster token may use it.
func OperatorRequest(ctx context.Context) *http.Request {
	r := &http.Request{Method: http.MethodGet, URL: &url.URL{}, Header: http.Header{"Authorization": {operatorHeader}}}
	return r.WithContext(ctx)
}
