package server

import "modmirror/mirror/store/upkeep"

// newEraser returns the component that deletes the data of removed versions, including copies in
// git clones and caches. It must be called before the mirror starts serving.
func newEraser(n *Node) (*upkeep.Eraser, error) {
	git := n.gitConfig()
	private, direct := n.sources.router.Erasers(git.Dir)
	copies := &upkeep.Copies{Removals: git.Removals, Caches: []upkeep.Cache{n.modules.repacked, private, direct}}
	return upkeep.NewEraser(n.upkeep.collector, n.replica.Retention, copies)
}

// newEvictor returns the component that evicts zips to stay within --max-size.
func newEvictor(n *Node) (*upkeep.Evictor, error) {
	return upkeep.NewEvictor(upkeep.EvictorConfig{
		MaxSize:    int64(n.config.Retention.MaxSize),
		KeepRecent: n.config.Retention.KeepRecent,
		Catalog:    n.replica.Retention,
		Settle:     n.catalog().Settle,
		// The cluster ranks the nodes that can fetch, and a node evicts zips only if no other node
		// ranks ahead of it. If all disks are full, no node is ranked, and every node with upstream
		// access evicts.
		IsOwner:  func() bool { return n.sources.upstream != nil && n.cluster.Owners.HasDuty("max-size") },
		Upstream: n.sources.upstream,
		Budget:   n.config.Limits.Zip,
		Private:  n.privateModules,
		Log:      n.log,
		Metrics:  n.metrics,
	})
}
