package account

import (
	"crypto/rand"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/web/layout"
)

// sessionCookie is the name of the session cookie, without its prefix.
//
// A session is stored as a token in the replicated catalog, so it works on every node. The cookie's
// value is the token's secret:
//
//	Set-Cookie: __Host-modmirror-session=mmt_…; Path=/; Max-Age=43200; HttpOnly; Secure; SameSite=Lax
//
// The prefix __Host- keeps other hosts of the domain from setting the cookie (RFC 6265bis, section
// 4.1.3.2). Not all browsers accept it over http on loopback, so the name has no prefix there.
const sessionCookie = "modmirror-session"

// Two tabs that sign in at once get two sessions, and one cookie overwrites the other. So each session
// also has a cookie with a name of its own, by which a sign-out finds it. It authenticates no request.
const (
	backupPrefix = "modmirror-signout-"
	maxBackups   = 8 // per request; each costs a commit
)

// setSession gives the browser a new session, in place of those that it has sent.
func setSession(w http.ResponseWriter, r *http.Request, secret string, lifetime time.Duration) {
	setCookie(w, r, sessionCookie, secret, lifetime)
	setCookie(w, r, backupPrefix+rand.Text()[:8], secret, lifetime)
	deleteBackups(w, r)
}

func deleteBackups(w http.ResponseWriter, r *http.Request) {
	for _, name := range cookieNames(r, backupPrefix) {
		deleteCookie(w, r, name)
	}
}

// keepsCookies reports whether a browser would store a Secure cookie for this request, which
// requires https or a loopback host.
func keepsCookies(r *http.Request) bool {
	a := layout.AddressOf(r)
	host := (&url.URL{Host: a.Host}).Hostname()
	addr, _ := netip.ParseAddr(host) // the zero address is not loopback
	return a.Scheme == "https" || host == "localhost" || addr.IsLoopback()
}

// SessionSecret returns the value of the session cookie of r, or "".
func SessionSecret(r *http.Request) string { return cookieValue(r, sessionCookie) }

// cookieValue returns the value of a cookie that [setCookie] has set, or "".
func cookieValue(r *http.Request, name string) string {
	c, err := r.Cookie(fullCookieName(r, name))
	if err != nil {
		return ""
	}
	return c.Value
}

// setCookie sets a cookie with the given lifetime, or deletes it if that is 0. SameSite is Lax,
// because the provider's redirect and links in chat messages are cross-site navigations.
func setCookie(w http.ResponseWriter, r *http.Request, name, value string, lifetime time.Duration) {
	c := &http.Cookie{
		Name:     fullCookieName(r, name),
		Value:    value,
		Path:     "/",
		MaxAge:   int(lifetime / time.Second),
		Secure:   true,
		HttpOnly: true,
		SameSite: http.SameSiteLaxMode,
	}
	if c.MaxAge <= 0 {
		c.MaxAge = -1
	}
	http.SetCookie(w, c)
}

// deleteCookie tells the browser to delete a cookie.
func deleteCookie(w http.ResponseWriter, r *http.Request, name string) {
	const expired = 0
	setCookie(w, r, name, "", expired)
}

// cookieNames returns the names of the request's cookies that begin with prefix. It strips
// "__Host-", so the names can be passed to [cookieValue].
func cookieNames(r *http.Request, prefix string) (names []string) {
	for _, c := range r.Cookies() {
		if rest, ok := strings.CutPrefix(c.Name, fullCookieName(r, prefix)); ok {
			names = append(names, prefix+rest)
		}
	}
	return names
}

func fullCookieName(r *http.Request, name string) string {
	if layout.AddressOf(r).Scheme == "https" {
		return "__Host-" + name
	}
	return name
}
