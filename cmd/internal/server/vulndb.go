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
	guard := n.modules.guard
	needsLogin := n.config.Access.RequireLogin || n.edge != nil && n.edge.rights.requireLogin()

	// Reject an invalid token. Otherwise the client would mistake the public advisories for the
	// complete list.
	loginErr := guard.LoggedIn(r, "")
	anonymous := loginErr != nil
	lacksRequiredLogin := needsLogin && anonymous
	sentBadToken := anonymous && r.Header["Authorization"] != nil
	if sentBadToken && (needsLogin || errors.Is(loginErr, artifact.ErrUnavailable)) {
		return loginErr
	}

	hides := func(modulePath string) bool {
		entry := n.privateModules.Of(modulePath)
		// A module that was stored as private stays private, even if it no longer matches a
		// configured pattern.
		isOpen := !n.isPrivate(modulePath)
		if entry != nil {
			isOpen = entry.Public || entry.Anyone && !lacksRequiredLogin
		}
		return !isOpen && (anonymous || guard.LoggedIn(r, modulePath) != nil)
	}

	name := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/vulndb"), "/")
	n.rules.recorder.Feeds.ServeVulnDB(w, r, name, advisory.Rights{OnlyGo: lacksRequiredLogin, Hides: hides})
	return nil
}
