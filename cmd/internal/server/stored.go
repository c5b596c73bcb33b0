package server

import (
	"context"
	"net/http"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/stored"
	"modmirror/replicate/catalog"
)

const libraryBytes = 64 << 20 // of the cache for what pages compute from zips

// storedModules returns the stored modules as the pages may see them.
func (n *Node) storedModules() *stored.Modules {
	return stored.New(stored.Config{Viewer: n.mirror.Viewer(), Library: browse.NewLibrary(libraryBytes),
		Node:       &storedNode{n: n},
		Advisories: n.advisoriesOf, Admin: n.adminName, Audit: n.auditView})
}

func (n *Node) advisoriesOf(mv module.Version) (list []stored.Advisory) {
	feeds := n.ledger.Feeds
	for _, a := range feeds.MatchAll(mv.Path, mv.Version) {
		list = append(list, stored.Advisory{Advisory: *a, Fixed: feeds.FixedIn(a.ID, mv.Path, mv.Version)})
	}
	return list
}

// adminName returns the name of the sender of r, or "" if that is no admin.
func (n *Node) adminName(r *http.Request) string {
	if reader, err := n.access.Reader(r); err == nil && reader.Admin {
		return reader.Name
	}
	return ""
}

func (n *Node) auditView(ctx context.Context, actor, action, reason string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return n.replica.Proposer.Audit(ctx, catalog.Audit{Time: time.Now(), Actor: actor, Action: action, Reason: reason})
}
