package advisories

import (
	"errors"
	"net/http"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/advisory"
)

// VulnDB serves /vulndb.
type VulnDB struct {
	Feeds         *Feeds
	Guard         *guard.Guard
	RequiresLogin func() bool
}

// Serve answers a request. govulncheck and gopls can send a token only as part of the URL, which
// they print in their output. So the Go project's advisories about public modules need no login,
// even with --require-login. Advisories about a private module always require read access to it.
func (v VulnDB) Serve(w http.ResponseWriter, r *http.Request) error {
	needsLogin := v.RequiresLogin()

	// Reject an invalid token. Otherwise the client would mistake the public advisories for the
	// complete list.
	loginErr := v.Guard.LoggedIn(r, "")
	anonymous := loginErr != nil
	lacksRequiredLogin := needsLogin && anonymous
	sentBadToken := anonymous && r.Header["Authorization"] != nil
	if sentBadToken && (needsLogin || errors.Is(loginErr, artifact.ErrUnavailable)) {
		return loginErr
	}

	rights := v.Feeds.RightsOf(v.Guard, r)
	if anonymous {
		rights = v.Feeds.rights(nil, lacksRequiredLogin)
	}

	name := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/vulndb"), "/")
	v.Feeds.ServeVulnDB(w, r, name, rights)
	return nil
}

// Rights decides, for every page and route, which modules hide their advisories from a
// client. For an anonymous client, mayRead is nil.
func (f *Feeds) Rights(mayRead func(modulePath string) bool) advisory.Rights {
	return f.rights(mayRead, false)
}

func (f *Feeds) rights(mayRead func(modulePath string) bool, lacksRequiredLogin bool) advisory.Rights {
	hides := func(modulePath string) bool {
		// A module that was stored as private stays private, even if it no longer matches a
		// configured pattern.
		isOpen := !f.config.IsPrivate(modulePath)
		if entry := f.config.Private.Of(modulePath); entry != nil {
			isOpen = entry.Public || entry.Anyone && !lacksRequiredLogin
		}
		if isOpen && f.config.IsSecretAtPrimary != nil {
			isOpen = !f.config.IsSecretAtPrimary(modulePath)
		}
		return !isOpen && (mayRead == nil || !mayRead(modulePath))
	}
	return advisory.Rights{OnlyGo: lacksRequiredLogin, Hides: hides}
}

// RightsOf returns the rights of a request that has a login, or needs none.
func (f *Feeds) RightsOf(g *guard.Guard, r *http.Request) advisory.Rights {
	return f.Rights(func(path string) bool { return g.LoggedIn(r, path) == nil })
}
