// Package credential reads the mirror's credentials for its sources. Each is in a file:
//
//	token     only the token; sent as "Authorization: Bearer …"
//	password  the password of a configured user; sent as "Authorization: Basic …"
//	netrc     "machine proxy.example.com login ci password …"; sent as Basic too
//
// White space around a token or password is ignored. Any length and characters are accepted.
//
// Each request to a source reads the file again, which takes microseconds. So a new credential
// needs no restart. If the file is missing, empty or half written, the last credential stays in
// use. While a source rejects a credential, a [Backoff] limits how often it is sent.
//
// A [Login] prints as "(secret)" with every verb, so it cannot leak into a log or an error.
package credential

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
)

// Login is a credential for a source. It is comparable. The zero Login means no credential.
type Login struct {
	user, secret string
	bearer       bool
	// swapped makes ForGit send the token as a bearer token instead of a password, or vice versa.
	swapped bool
	issuer  *App // the app that this token is from, or nil
}

// Basic returns a Login that authenticates with a user name and password.
func Basic(user, password string) Login { return Login{user: user, secret: password} }

// Bearer returns a Login that authenticates with a bearer token.
func Bearer(token string) Login { return Login{secret: token, bearer: true} }

// Secret returns the token or the password.
func (l Login) Secret() string { return l.secret }

// IsZero reports whether l is the zero Login.
func (l Login) IsZero() bool { return l == Login{} }

// Authorization returns the value of the Authorization header (RFC 7617, RFC 6750).
func (l Login) Authorization() string {
	if l.bearer {
		return "Bearer " + l.secret
	}
	return "Basic " + l.basic()
}

// ForGit returns the Authorization header for a git server, or "" for the zero Login. A token is
// normally sent as a password, which most servers accept with any user name. Bitbucket Data Center
// accepts project and repository tokens only as bearer tokens, so a token with its prefix "BBDC-"
// is sent that way.
func (l Login) ForGit() string {
	if l.IsZero() {
		return ""
	}
	if !l.bearer {
		return l.Authorization()
	}

	sendAsBearer := strings.HasPrefix(l.secret, "BBDC-")
	if l.swapped {
		sendAsBearer = !sendAsBearer
	}
	if sendAsBearer {
		return l.Authorization()
	}
	return Basic("x-access-token", l.secret).Authorization()
}

// Swapped returns a copy of l. If swap is true, [Login.ForGit] inverts its choice between Basic and
// Bearer authentication for the copy. This affects only tokens: a user name and password are always
// sent as Basic.
func (l Login) Swapped(swap bool) Login {
	l.swapped = swap && l.bearer
	return l
}

// IsSwapped reports whether [Login.Swapped] has changed how the token is sent to git servers.
func (l Login) IsSwapped() bool { return l.swapped }

// basic returns the user name and password, encoded for Basic authentication.
func (l Login) basic() string {
	return base64.StdEncoding.EncodeToString([]byte(l.user + ":" + l.secret))
}

// Format implements [fmt.Formatter].
func (Login) Format(s fmt.State, _ rune) { io.WriteString(s, "(secret)") }

// AppearsIn reports whether text contains the secret, either literally or encoded for a header or
// URL. If the password is empty, it looks for the user name instead, because some hosts expect a
// token as the user name.
func (l Login) AppearsIn(text string) bool {
	if l.IsZero() {
		return false
	}

	secret := l.secret
	if secret == "" {
		secret = l.user
	}

	forms := []string{
		secret, url.QueryEscape(secret), url.PathEscape(secret),
		l.basic(), strings.TrimPrefix(l.ForGit(), "Basic "),
	}
	return slices.ContainsFunc(forms, func(form string) bool { return strings.Contains(text, form) })
}
