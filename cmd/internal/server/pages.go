package server

import (
	"cmp"
	"net/http"
	"net/netip"

	"modmirror/cmd/internal/feature/ledger"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// website holds the parts that all pages share, and the pages of package web.
type website struct {
	site   *layout.Site // the layout shared by all pages
	stored *stored.Modules
	pages  *web.Page
}

func openWebsite(n *Node, ledger *ledger.Queries, source web.Source) (*website, error) {
	frame := layout.Config{
		Version:   n.config.Build.Version,
		SignIn:    true,
		Visitor:   n.visitor,
		Downloads: n.traffic.Answered,
	}
	if n.config.Limits.PerAddress() || len(n.config.Access.Trusted) > 0 {
		frame.Client = clientAddress
	}
	site := layout.New(frame)
	modules := storedModules(n)
	uses := web.NewUseCounter(ledger.UseByModule)
	n.parts.onRun(uses.Run)

	pages, err := web.New(web.Config{
		Site:         site,
		Source:       source,
		Modules:      modules,
		Private:      n.isPrivate,
		Entries:      n.privateModules,
		RequireLogin: n.config.Access.RequireLogin,
		Uses:         uses.Current,
		Who:          ledger.Page,
		Usage:        n.usage.figures,
		GOSUMDB:      n.gosumdb,
	})
	if err != nil {
		return nil, err
	}
	n.parts.onClose(pages.Close)

	return &website{site: site, stored: modules, pages: pages}, nil
}

// visitor returns the signed-in user, for display in the navigation menu.
func (n *Node) visitor(r *http.Request) layout.Visitor {
	reader, err := n.logins.Access.Reader(r)
	if err != nil {
		return layout.Visitor{}
	}
	return layout.Visitor{Name: cmp.Or(reader.Person, reader.Name), Admin: reader.Admin, Session: reader.Session}
}

func clientAddress(r *http.Request) netip.Addr {
	client, err := netip.ParseAddr(fairshare.Client(r.Context()))
	if err != nil {
		return fairshare.AddrOf(r.RemoteAddr)
	}
	return client
}
