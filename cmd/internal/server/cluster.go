package server

import (
	"cmp"
	"context"
	"time"

	"modmirror/cmd/internal/server/membership"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// openCluster opens the internal port and the catalog, and waits until this node is a member.
func (n *Node) openCluster(ctx context.Context) (err error) {
	n.evidence = &forkEvidence{
		dataDir:  n.config.DataDir,
		log:      n.log,
		activity: &n.activity,
		files:    map[string][]string{},
	}

	if err := n.lockDataDir(); err != nil {
		return err
	}

	if n.membership, err = openMembership(ctx, n); err != nil {
		return err
	}
	founding, err := n.membership.Form(ctx)
	if err != nil {
		return err
	}
	offerDebugEarly(n, n.membership.Link)

	if n.replica, err = openCatalog(ctx, n, founding); err != nil {
		return err
	}
	n.cluster = newCluster(n)
	n.parts.add(part{run: n.cluster.Run}, part{run: n.watchLeader})

	n.parts.onRun(n.membership.Run)
	start := func(work func(context.Context)) { n.parts.start(ctx, work) }
	if err := n.membership.Enter(ctx, n.cluster, start); err != nil {
		return err
	}
	return refuseCopy(ctx, n)
}

func openMembership(ctx context.Context, n *Node) (*membership.Membership, error) {
	m, err := membership.Open(ctx, membership.Config{
		Settings: n.config,
		Members:  &n.members,
		Port:     &n.port.Port,
		Addr:     n.port.addr,
		Network:  n.env.network,
		Identity: &n.later.identity,
		Replica:  &n.later.replica,
		Mirror:   &n.later.mirror,
		Holds:    n.heldSeq,
		Alarm:    n.activity.Alarm,
		Log:      n.log,
		Metrics:  n.metrics,
	})
	if err == nil {
		n.parts.add(part{close: m.Close})
	}
	return m, err
}

func newCluster(n *Node) *cluster.Cluster {
	return cluster.New(cluster.Config{
		Members:    &n.members,
		Link:       n.membership.Link,
		Replica:    n.replica,
		Log:        n.log,
		Requests:   n.requests,
		Voters:     n.config.Cluster.Voters,
		NoUpstream: n.config.Cluster.NoUpstream,
		IsTest:     n.config.Bucket.ReadOnly,
		NoBucket:   n.sources.buckets.Current == nil,
		DrainDelay: n.config.DrainDelay,
		WANLimit:   n.config.Cluster.WANLimitAt,
		Status:     func(ctx context.Context) cluster.Status { return n.later.reporter.selfStatus(ctx) },
		OnStatus: func(s *cluster.Status) {
			n.agreement.record(s)
			if n.later.mirror.Load() != nil {
				n.rules.feeds.NotePeer(s.ID, s.Advisories)
			}
			n.probeReportedOutages(s)
		},
		Draining:     func() bool { return n.later.mirror.Load().Draining() },
		Writable:     n.checkWritable,
		SlowestWrite: n.slowestWrite,
		// A node counts as able to fetch even while its upstream is down. Silent reports such
		// outages separately.
		Fetches:    func() bool { return n.sources.upstream != nil && n.checkWritable() == nil },
		Silent:     n.checkSource,
		IsPrivate:  n.privateModules.IsConfigured,
		Entry:      n.privateModules.MatchOf,
		Repository: n.repository,
	})
}

// checkSource returns an error if other nodes should fetch from a source in this node's place. The
// pattern selects a private source, or the public upstream if it is empty.
func (n *Node) checkSource(pattern string) error {
	if err := n.sources.router.Outage(pattern); err != nil || pattern != "" {
		return err
	}
	return n.sources.upstream.Refusing()
}

func openCatalog(ctx context.Context, n *Node, c replicate.Config) (*replicate.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	c.Databases = keysOf(n.sources.specs)
	c.Dir = n.config.DataDir
	c.Locked = true
	c.Log = n.log
	c.Metrics = n.metrics
	c.Health = n.health
	c.Now = n.members.ConfirmedNow
	c.OnFork = n.evidence.save
	c.OnListing = n.onListChanged
	c.OnForeignDatabase = func(name, key string) {
		n.activity.Alarm("another node made the cluster accept the checksum database %s (%s), which was never in this node's settings: its records are refused here; compare --sumdb on all nodes", name, key)
	}
	n.membership.ConfigureCatalog(&c)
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
func (n *Node) onListChanged(path string) {
	if n.later.mirror.Load() != nil {
		n.later.modules.Resolver.ListingChanged(path)
	}
	n.changedModules.Note(path)
}

// watchLeader records each leader change in the activity feed until ctx is cancelled. It logs each
// leader after the first, which shows the end of a failover.
func (n *Node) watchLeader(ctx context.Context) error {
	last := ""
	for {
		id, changes, leaderChanged := n.replica.Leader()
		if id != last {
			text := "no leader is known: this node cannot commit"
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

// name returns the name of this node. The catalog must be open.
func (n *Node) name() string {
	return cmp.Or(n.config.Cluster.NodeName, cluster.ShortID(n.replica.ID()))
}
