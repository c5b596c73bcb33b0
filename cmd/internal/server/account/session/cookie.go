// Package session has the cookies of a browser, and leads a browser without a session to the
// sign-in page.
//
// A session is a token of the cluster, so it works on every node. Its secret is the cookie:
//
//	Set-Cookie: __Host-modmirror-session=mmt_…; Path=/; Max-Age=43200; HttpOnly; Secure; SameSite=Lax
//
// The prefix __Host- keeps other hosts of the domain from setting the cookie (RFC 6265bis, section
// 4.1.3.2). Not all browsers accept it over http on loopback, so the name has no prefix there.
package session

import (
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/web/layout"
)

// Name is the name of the session cookie, without its prefix.
const Name = "modmirror-session"

// FitsURL reports whether the client's URL has https, or names the client's own machine. Browsers
// keep a Secure cookie only there.
func FitsURL(r *http.Request) bool {
	a := layout.AddressOf(r)
	host := (&url.URL{Host: a.Host}).Hostname()
	addr, _ := netip.ParseAddr(host) // the zero address is not loopback
	return a.Scheme == "https" || host == "localhost" || addr.IsLoopback()
}

// Secret returns the value of the session cookie of r, or "".
func Secret(r *http.Request) string { return Cookie(r, Name) }

// Cookie returns the value of a cookie that [SetCookie] has set, or "".
func Cookie(r *http.Request, name string) string {
	c, err := r.Cookie(fullName(r, name))
	if err != nil {
		return ""
	}
	return c.Value
}

// SetCookie sets a cookie for a time. A time of 0 deletes the cookie. SameSite is Lax, because
// the provider's redirect and links in a chat come from other sites.
func SetCookie(w http.ResponseWriter, r *http.Request, name, value string, lasts time.Duration) {
	c := &http.Cookie{Name: fullName(r, name), Value: value, Path: "/", MaxAge: int(lasts / time.Second),
		Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode}
	if c.MaxAge <= 0 {
		c.MaxAge = -1
	}
	http.SetCookie(w, c)
}

// Names returns the names of the cookies of r that begin with prefix, as [Cookie] takes them.
func Names(r *http.Request, prefix string) (names []string) {
	for _, c := range r.Cookies() {
		if rest, ok := strings.CutPrefix(c.Name, fullName(r, prefix)); ok {
			names = append(names, prefix+rest)
		}
	}
	return names
}

func fullName(r *http.Request, name string) string {
	if layout.AddressOf(r).Scheme == "https" {
		return "__Host-" + name
	}
	return name
}
