package server

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"

	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/pages"
)

// openPages opens the frame of all pages, and the pages of package web.
func (n *Node) openPages() (err error) {
	site := layout.Config{Version: n.config.Build.Version, SignIn: true, Visitor: n.visitor,
		Downloads: n.mirror.Answered}
	if n.config.Limits.PerAddress() || len(n.config.Access.Trusted) > 0 {
		site.Client = clientAddress
	}
	n.site, n.stored = layout.New(site), n.storedModules()
	n.pages, err = web.New(web.Config{Site: n.site, Source: pageSource{n}, Modules: n.stored, Private: n.isPrivate,
		Entries: n.modules, RequireLogin: n.config.Access.RequireLogin,
		Who: n.ledger.Page, GOSUMDB: func(ctx context.Context) string { return gosumdb(ctx, n) }})
	if err != nil {
		return err
	}
	n.closers.add(n.pages.Close)
	return nil
}

// modulePages returns the handler of /modules/.
func (n *Node) modulePages() http.Handler {
	return pages.NewOverview(pages.OverviewConfig{Site: n.site, Modules: n.stored, Copies: pageSource{n}.copies})
}

// visitor returns the owner of the credential of r, for the menu.
func (n *Node) visitor(r *http.Request) layout.Visitor {
	reader, err := n.access.Reader(r)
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
