package server

import (
	"context"

	"modmirror/cmd/internal/feature/website"
)

func openWebsite(n *Node) (*website.Website, error) {
	w, err := website.Open(website.Config{
		Settings:  n.config,
		Private:   n.privateModules,
		IsPrivate: n.isPrivate,
		Access:    n.logins.Access,

		Replica: n.replica,
		Cluster: n.cluster,
		Members: &n.members,
		Link:    n.membership.Link,

		Mirror:   n.mirror,
		Guard:    n.modules.Guard,
		Licences: n.modules.Licences,
		Fetcher:  n.modules.Fetcher,
		Blobs:    n.modules.Blobs,
		Store:    n.storage.store,

		Traffic:     n.traffic,
		Activity:    &n.activity,
		Space:       n.disk,
		CheckSpace:  n.checkDisk,
		HasUpstream: n.sources.upstream != nil,
		Sources:     n.sourcesForPages,
		GOSUMDB:     n.role.sumDB.GOSUMDB,

		Feeds:     n.rules.feeds,
		Ledger:    n.ledger,
		Exposures: n.exposures,
		Backup:    n.backup,
		OwnSumDB:  n.ownSumDB,
		Edges:     n.edges,

		Log:     n.log,
		Metrics: n.metrics,
	})
	if err != nil {
		return nil, err
	}

	n.parts.onRun(w.Run)
	n.parts.onClose(w.Close)
	return w, nil
}

func (n *Node) sourcesForPages(ctx context.Context) (all []website.SourceState) {
	for _, s := range n.sourceStates(ctx) {
		all = append(all, website.SourceState{SourceState: s.SourceState, Checked: s.checked, Forked: s.forked})
	}
	return all
}
