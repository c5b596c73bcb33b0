package server

import (
	"cmp"
	"context"
	"time"

	"modmirror/cmd/internal/api/edges"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// clusterLayer holds the replicated catalog and the connections to the other nodes.
type clusterLayer struct {
	*sourceLayer

	membership     *membership
	replica        *replicate.Node
	cluster        *cluster.Cluster
	evidence       *forkEvidence
	changedModules edges.Journal // recently changed modules, which edges must refresh
}

// openClusterLayer opens the internal port and the catalog, and waits until this node is a member.
func openClusterLayer(ctx context.Context, sources *sourceLayer) (_ *clusterLayer, err error) {
	n := &clusterLayer{sourceLayer: sources}
	n.evidence = &forkEvidence{
		dataDir:  n.config.DataDir,
		log:      n.log,
		activity: &n.activity,
		files:    map[string][]string{},
	}

	if err := makeDataDir(n.config.DataDir); err != nil {
		return nil, err
	}
	if err := checkKindOfDir(n.config); err != nil {
		return nil, err
	}

	if n.membership, err = openMembership(ctx, n.baseLayer); err != nil {
		return nil, err
	}
	founding, err := n.membership.formCluster(ctx)
	if err != nil {
		return nil, err
	}
	offerDebugEarly(n.baseLayer, n.membership.link)

	if n.replica, err = openCatalog(ctx, n, founding); err != nil {
		return nil, err
	}
	n.cluster = newCluster(n)
	n.parts.add(part{run: n.cluster.Run}, part{run: n.watchLeader})

	if err := n.membership.enter(ctx, n.cluster); err != nil {
		return nil, err
	}
	return n, refuseCopy(ctx, n)
}

func newCluster(n *clusterLayer) *cluster.Cluster {
	writable := func() error { return n.later.store.Load().checkWritable() }

	return cluster.New(cluster.Config{
		Members:    &n.members,
		Link:       n.membership.link,
		Replica:    n.replica,
		Log:        n.log,
		Voters:     n.config.Cluster.Voters,
		NoUpstream: n.config.Cluster.NoUpstream,
		WANLimit:   n.config.Cluster.WANLimitAt,
		Status:     func(ctx context.Context) cluster.Status { return n.later.reporter.Load().selfStatus(ctx) },
		OnStatus: func(s *cluster.Status) {
			n.agreement.record(s)
			n.probeReportedOutages(s)
		},
		Draining:     func() bool { return n.later.mirror.Load().Draining() },
		Writable:     writable,
		SlowestWrite: func() time.Duration { return n.later.store.Load().slowestWrite() },
		// A node counts as able to fetch even while its upstream is down. Silent reports such
		// outages separately.
		Fetches:    func() bool { return n.upstream != nil && writable() == nil },
		Silent:     n.checkSource,
		IsPrivate:  n.privateModules.IsPrivate,
		Entry:      n.entryOf,
		Repository: n.repository,
	})
}

// checkSource returns an error if other nodes should fetch from a source in this node's place. The
// pattern selects a private source, or the public upstream if it is empty.
func (n *clusterLayer) checkSource(pattern string) error {
	if err := n.sources.Outage(pattern); err != nil || pattern != "" {
		return err
	}
	return n.upstream.Refusing()
}

func openCatalog(ctx context.Context, n *clusterLayer, c replicate.Config) (*replicate.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	c.Databases = keysOf(n.specs)
	c.Dir = n.config.DataDir
	c.Log = n.log
	c.Metrics = n.metrics
	c.Health = n.health
	c.OnFork = n.evidence.save
	c.OnListing = n.onListChanged
	c.OnForeignDatabase = func(name, key string) {
		n.activity.Alarm("another node had the cluster accept the checksum database %s (%s), with which this node was never started: its records are refused here. Name it in --sumdb of every node, or of none", name, key)
	}
	n.membership.configureCatalog(&c)
	if n.env.catalog != nil {
		n.env.catalog(&c)
	}

	replica, err := replicate.Open(ctx, c)
	if err != nil {
		return nil, dataDirError(n.config.DataDir, err)
	}
	n.later.replica.Store(replica)
	n.parts.add(part{close: replica.Close})
	return replica, nil
}

// onListChanged is called when a module's version list changes in the catalog. It notifies the
// resolver and the edges.
func (n *clusterLayer) onListChanged(path string) {
	if m := n.later.mirror.Load(); m != nil {
		m.Resolver().ListingChanged(path)
	}
	n.changedModules.Note(path)
}

// watchLeader records each leader change in the activity feed until ctx is cancelled. It logs each
// leader after the first, which shows the end of a failover.
func (n *clusterLayer) watchLeader(ctx context.Context) error {
	last := ""
	for {
		id, changes, leaderChanged := n.replica.Leader()
		if id != last {
			text := "no leader is known: nothing new can be committed"
			if id != "" {
				leader := n.members.Find(func(p catalog.Peer) bool { return p.ID == id })
				name := cmp.Or(leader.Name, cluster.ShortID(id))
				text = name + " leads"
				if changes > 0 {
					n.log.Info("the cluster has a new leader", "node", name)
				}
			}
			n.activity.Add(web.Event{Label: "leader", State: layout.Note, Reason: text})
		}
		last = id

		select {
		case <-ctx.Done():
			return nil
		case <-leaderChanged:
		}
	}
}
