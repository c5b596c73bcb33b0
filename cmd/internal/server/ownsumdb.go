package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/problem"
	"modmirror/replicate/cluster"
	"modmirror/sumdb/own"
)

// ownSumDBFeature runs the cluster's own checksum database. It exists on every node, because even a
// node without a signing key serves the tree heads that other nodes sign.
type ownSumDBFeature struct {
	n       *Node
	db      *own.DB
	monitor own.Monitor // reports the status and metrics of db
	signers signers
}

func openOwnSumDB(n *Node) (*ownSumDBFeature, error) {
	keys, err := readSigningKeys(&n.config)
	if err != nil {
		return nil, err
	}

	o := &ownSumDBFeature{n: n}
	o.signers.open(n, keys)
	n.parts.onClose(func() { o.signers.witnesses.Close() })

	c := keys.db
	c.Catalog = n.replica.Own
	c.Node = n.replica
	c.Sync = n.cluster.Raft.Sync
	c.Commit = n.storage.sumDBs.Commit
	c.Forward = n.cluster.Raft.AskOwn
	c.CutOff = n.replica.CutOff
	c.LostHeads = o.lostHeads
	c.Witnesses = o.signers.witnesses
	c.Alarm = o.alarm
	c.Log = n.log
	connectOwnBucket(n, &c)

	o.db = own.New(c)
	o.monitor.Read = o.publicStatus
	n.cluster.Raft.HandleOwn(o.db.AnswerForwarded)
	n.parts.onRun(o.db.Run, o.monitor.Run)
	return o, o.monitor.Metrics().Register(n.metrics)
}

// lostHeads returns the tree heads that other nodes report as signed under the given database name
// but missing from the cluster's history. It implements [own.Config.LostHeads].
func (o *ownSumDBFeature) lostHeads(name string) (heads []tlog.Tree) {
	for _, s := range o.n.members.Reachable() {
		if head, ok := s.LostHeads[name]; ok {
			heads = append(heads, head)
		}
	}
	return heads
}

func (o *ownSumDBFeature) alarm(format string, args ...any) {
	o.n.activity.Alarm("%s", o.signers.hideFiles(fmt.Sprintf(format, args...)))
}

// publicStatus returns the database's status with sensitive details removed, so that it can be
// shown to any client.
func (o *ownSumDBFeature) publicStatus(ctx context.Context) (*own.Status, error) {
	st, err := o.db.Status(ctx)
	if st != nil {
		for i, name := range st.Names {
			problem := errors.New(o.signers.hideFiles(name.Problem))
			st.Names[i].Problem = artifact.PublicText(problem, printable.MaxText)
		}
	}
	return st, err
}

// replaceKeys makes the database sign with k.
func (o *ownSumDBFeature) replaceKeys(k signingKeys) {
	old := o.signers.witnesses
	o.signers.open(o.n, k)
	o.db.Replace(k.db.Keys, o.signers.witnesses)
	old.Close()
}

func (o *ownSumDBFeature) Describe(ctx context.Context, s *api.Status) {
	var err error
	if s.OwnSumDB, err = o.monitor.Status(ctx); err != nil {
		s.Ready = okOrError(err)
	}
}

func (o *ownSumDBFeature) Problems(ctx context.Context, l *problem.List) {
	// The error is ignored here, because the readiness check reports a damaged catalog.
	st, _ := o.monitor.Status(ctx)
	if st == nil || o.n.config.Bucket.ReadOnly {
		return
	}

	others := o.n.members.Reachable()
	for _, name := range st.Names {
		checkOwnName(l, name, others)
	}
}

// checkOwnName adds any problems with signing the checksum database under the given name. others
// holds the statuses of the reachable peers.
func checkOwnName(l *problem.List, name own.NameStatus, others []cluster.Status) {
	kind := problem.OwnSumDB
	if name.Lost > 0 {
		kind = problem.OwnSumDBFork
	}

	// Older releases do not report which signing keys they hold, so assume that they have this one.
	mayHaveKey := func(s cluster.Status) bool { return s.Rules == nil || slices.Contains(s.Signs, name.Name) }
	hasSigner := name.HasKey || slices.ContainsFunc(others, mayHaveKey)

	warnings := name.Warnings()
	if len(warnings) == 0 && name.State == own.Active && !hasSigner {
		l.Add(problem.OwnSumDBKey,
			"checksum database "+name.Name+": no reachable node has its key, so new versions cannot be verified",
			"start one with --own-sumdb-key-file")
	}

	for _, warning := range warnings {
		l.Add(kind, "checksum database "+name.Name+": "+warning, "")
	}
}

// signingNames returns the checksum database names for which this node holds a signing key.
func (o *ownSumDBFeature) signingNames(ctx context.Context) (names []string) {
	if st, _ := o.monitor.Status(ctx); st != nil {
		for _, name := range st.Names {
			if name.HasKey {
				names = append(names, name.Name)
			}
		}
	}
	return names
}

// ownLogPublisher coordinates publications with the cluster's own checksum database.
type ownLogPublisher struct {
	cluster.Publisher
	db      *own.DB
	members *cluster.Members
}

func (p ownLogPublisher) Publish(ctx context.Context, pub artifact.Publication) (artifact.Manifest, error) {
	man := pub.Manifest

	// A new private version must wait until the database has recovered its records from the bucket.
	if man.Record.IsOwn() && man.Record.TreeSize == 0 {
		if err := p.db.AwaitResumed(ctx); err != nil {
			return artifact.Manifest{}, err
		}
	}

	// A client looks a version up after it has downloaded the go.mod or the zip. Between distant
	// zones, append the record during the same round trip. If that fails, the lookup appends it. An
	// import publishes both files together, and no lookup follows.
	lookupFollows := man.Mod.IsZero() != man.Zip.IsZero()
	if lookupFollows && !man.Record.IsOwn() && p.members.Distant() {
		var appending sync.WaitGroup
		defer appending.Wait()

		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		appending.Go(func() { _ = p.db.Append(ctx, man.Module, man.Record) })
	}

	return p.Publisher.Publish(ctx, pub)
}
