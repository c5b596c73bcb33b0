package server

import (
	"context"
	"time"

	"modmirror/mirror/base/fairshare"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
	"modmirror/sumdb"
)

// joinCluster opens the internal port and the catalog, and waits until this node is a member.
func (n *Node) joinCluster(ctx context.Context, specs []sumdb.Spec) error {
	founding, err := n.membership.open(ctx, n.env.network, n.metrics)
	if err != nil {
		return err
	}
	offerDebugEarly(n)
	for _, spec := range specs {
		founding.Databases = append(founding.Databases, spec.Key)
	}
	if err := n.openCatalog(ctx, founding); err != nil {
		return err
	}
	n.cluster = cluster.New(cluster.Config{
		Members:      &n.members,
		Link:         n.membership.link,
		Replica:      n.replica,
		Log:          n.log,
		Voters:       n.config.Cluster.Voters,
		NoUpstream:   n.config.Cluster.NoUpstream,
		WANLimit:     n.config.Cluster.WANLimitAt,
		Status:       n.reporter.selfStatus,
		OnStatus:     n.agreement.record,
		Draining:     func() bool { return n.mirror.Draining() }, // the mirror opens later
		Writable:     n.checkWritable,
		SlowestWrite: n.slowestWrite,
		Fetches:      n.fetches,
		Silent:       n.sources.Silent,
		IsPrivate:    n.modules.IsPrivate,
		Entry:        n.entryOf,
		Repository:   n.reloader.repository,
		Client:       fairshare.Client,
		WithClient:   fairshare.For,
	})
	return n.membership.enter(ctx, n.cluster.Raft)
}

func (n *Node) openCatalog(ctx context.Context, c replicate.Config) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c.Dir, c.Log, c.Metrics, c.Health = n.config.DataDir, n.log, n.metrics, n.health
	c.OnFork, c.OnListing = n.evidence.keep, n.relisted
	c.OnForeignDatabase = func(name, key string) {
		n.activity.Alarm("another node had the cluster accept the checksum database %s (%s), with which this node was never started: its records are refused here. Name it in --sumdb of every node, or of none", name, key)
	}
	n.membership.configureCatalog(&c)
	c.Complete, c.Priority = n.completeSeq, n.priority
	if n.env.catalog != nil {
		n.env.catalog(&c)
	}
	replica, err := replicate.Open(ctx, c)
	if err != nil {
		return dataDirError(n.config.DataDir, err)
	}
	n.replica = replica
	n.membership.replica.Store(replica)
	n.closers = append(n.closers, replica.Close)
	return nil
}
