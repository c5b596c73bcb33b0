package server

import (
	"modmirror/cmd/internal/bundle/export"
	"modmirror/cmd/internal/bundle/receive"
)

// bundleServers returns the handlers of modmirror export, and of modmirror import for bundles.
func bundleServers(n *Node) (*export.Server, *receive.Server) {
	sync, audit := n.cluster.Raft.Sync, n.replica.Proposer.Audit
	out := &export.Server{Mirror: n.mirror, SumDBs: n.sumDBs, Catalog: n.replica.Catalog, Centre: n.centre,
		IsPrivate: n.modules.IsPrivate, Sync: sync, Audit: audit}
	in := &receive.Server{Databases: n.databases, Importer: n.importer, Site: n.adopter,
		Sync: sync, Audits: n.replica.Catalog.Audits, Audit: audit}
	return out, in
}
