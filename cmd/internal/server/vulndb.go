package server

import (
	"errors"
	"net/http"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/advisory"
)

// serveVulnDB serves /vulndb. govulncheck and gopls can send a token only as part of the URL, which
// they print in their output. So the Go project's advisories about public modules need no login,
// even with --require-login. Advisories about a private module always require read access to it.
func (n *Node) serveVulnDB(w http.ResponseWriter, r *http.Request) error {
	needsLogin := n.config.Access.RequireLogin || n.role.requiresLogin()

	// Reject an invalid token. Otherwise the client would mistake the public advisories for the
	// complete list.
	loginErr := n.modules.guard.LoggedIn(r, "")
	anonymous := loginErr != nil
	lacksRequiredLogin := needsLogin && anonymous
	sentBadToken := anonymous && r.Header["Authorization"] != nil
	if sentBadToken && (needsLogin || errors.Is(loginErr, artifact.ErrUnavailable)) {
		return loginErr
	}

	rights := n.advisoryRightsOf(r)
	if anonymous {
		rights = n.advisoryRights(nil, lacksRequiredLogin)
	}

	name := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/vulndb"), "/")
	n.rules.recorder.Feeds.ServeVulnDB(w, r, name, rights)
	return nil
}

// advisoryRights decides, for every page and route, which modules hide their advisories from a
// client. For an anonymous client, mayRead is nil.
func (n *Node) advisoryRights(mayRead func(modulePath string) bool, lacksRequiredLogin bool) advisory.Rights {
	hides := func(modulePath string) bool {
		// A module that was stored as private stays private, even if it no longer matches a
		// configured pattern.
		isOpen := !n.isPrivate(modulePath)
		if entry := n.privateModules.Of(modulePath); entry != nil {
			isOpen = entry.Public || entry.Anyone && !lacksRequiredLogin
		}
		return !isOpen && (mayRead == nil || !mayRead(modulePath))
	}
	return advisory.Rights{OnlyGo: lacksRequiredLogin, Hides: hides}
}

// advisoryRightsOf returns the rights of a request that has a login, or needs none.
func (n *Node) advisoryRightsOf(r *http.Request) advisory.Rights {
	return n.advisoryRights(func(path string) bool { return n.modules.guard.LoggedIn(r, path) == nil }, false)
}
