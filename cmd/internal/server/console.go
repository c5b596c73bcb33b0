package server

import (
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/server/console"
	"modmirror/mirror/web/layout"
)

// console returns the admin web interface, which also serves the page that explains a refused
// version.
func (n *Node) console() *console.Console {
	return console.New(console.Config{
		Site:      n.website.site,
		Stored:    n.website.stored,
		Bindings:  func() []api.Binding { return n.router.bindings },
		Proxies:   n.config.Access.Proxies(),
		Guard:     n.modules.guard,
		Access:    n.logins.Access,
		Replica:   n.replica,
		Freshness: n.cluster.Freshness,
		Observer:  n.cluster.Observer,
		Usage:     n.usage.figures,
	})
}

// refusalLink returns the URL of the page that explains why a version is refused. It uses the
// address at which the client reached the mirror.
func refusalLink(r *http.Request, mv module.Version) string {
	return layout.AddressOf(r).String() + layout.RefusedURL(mv.Path, mv.Version)
}
