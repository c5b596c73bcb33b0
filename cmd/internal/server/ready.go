package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/base/report/problem"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// damagedCatalog is the message that clients see when the catalog is corrupt. It omits the damaged
// row, which may name a private module.
const damagedCatalog = "the catalog is damaged: see this node's log, check the disk, then run modmirror fsck"

// These reasons for being read-only are consequences of other problems.
var (
	errNoLeader     = errors.New("the cluster has no leader that this node knows: it can commit nothing new")
	errNoMajority   = errors.New("this node cannot reach the leader, or a majority of the voters: it can commit nothing new")
	errNoHeartbeats = errors.New("no leader reaches this node: it can commit nothing new")
	errFewWriters   = errors.New("too few voters can write: nothing new can be committed")
	errCommitsFail  = errors.New("the commits of this node keep failing: check its links to the other voters, and their disks")
)

// Values for the writes argument of [Node.ready].
const (
	forReads  = false
	forWrites = true
)

// ready returns an error if this node should not receive requests. If writes is true, the node must
// also be able to store new artifacts. A running node is ready unless it cannot trust its catalog,
// or has evidence that other nodes would serve clients better.
func (n *Node) ready(ctx context.Context, writes bool) error {
	st, err := n.replica.Status(ctx)
	if err != nil {
		return err
	}

	switch {
	case st.Damage != "":
		return errors.New(damagedCatalog)
	case st.Diverged != "":
		return fmt.Errorf("this node has a different catalog than the majority of its cluster: %s", st.Diverged)
	case st.Refused != "":
		return errors.New(st.Refused)
	}

	if err := cmp.Or(n.members.Refused(), n.replica.Histories.Err()); err != nil {
		return err
	}
	err = cmp.Or(n.cluster.CheckCaughtUp(), n.cluster.Freshness.Err(), checkNotLeftBehind(st, n.members.Reachable))
	if err != nil {
		return err
	}
	// A node with --cache-size can serve an evicted zip only by storing it again, so it needs a
	// working disk.
	if n.backup.HasCache() {
		if err := n.storage.store.Err(); err != nil && slices.ContainsFunc(n.members.Reachable(), isHealthy) {
			return fmt.Errorf("this node can serve only the zips in its cache: %w", err)
		}
	}

	if !writes {
		return nil
	}
	return n.readyToWrite(ctx, st)
}

// readyToWrite returns an error if an otherwise ready node cannot store new artifacts.
func (n *Node) readyToWrite(ctx context.Context, st replicate.Status) error {
	if err := n.storage.store.Err(); err != nil {
		return err
	}
	for _, tiles := range n.storage.tiles {
		if err := tiles.Err(); err != nil {
			return fmt.Errorf("tiles: %w", err)
		}
	}
	if err := n.frozen(ctx); err != nil {
		return err
	}
	if err := n.disk.Err(0); err != nil {
		return fmt.Errorf("%w; stored modules are served", err)
	}

	if err := checkCanCommit(st); err != nil {
		if _, exists := n.members.LeaderStatus(); exists && errors.Is(err, errNoLeader) {
			return errNoHeartbeats
		}
		return err
	}
	switch {
	case !n.replica.QuorumLost().IsZero():
		return errNoMajority
	case n.replica.Quorum().LacksWriters():
		return errFewWriters
	case n.replica.CommitsFail():
		return errCommitsFail
	}
	return n.role.checkWritable()
}

// checkNotLeftBehind returns an error if this node cannot write its catalog and lacks versions that
// a healthy node has. This node would answer 503 for them, so a load balancer should prefer the
// healthy node.
func checkNotLeftBehind(st replicate.Status, others func() []cluster.Status) error {
	if st.Fault == "" {
		return nil
	}
	for _, s := range others() {
		if isHealthy(s) && s.Seq > st.Seq {
			return fmt.Errorf("this node cannot apply the changes that other nodes have: %s", st.Fault)
		}
	}
	return nil
}

// isHealthy also accepts a leader that refuses writes only because its followers cannot write.
func isHealthy(s cluster.Status) bool {
	return s.Ready == "ok" && (s.Writes == "ok" || s.ActiveLeader && s.ReadOnlyFor == problem.Quorum)
}

// checkCanCommit returns an error if the replica's status shows that it cannot commit new versions.
func checkCanCommit(st replicate.Status) error {
	switch {
	case st.Fault != "":
		return errors.New(st.Fault)
	case st.Leader == "":
		return errNoLeader
	case len(st.Frozen) > 0:
		return fmt.Errorf("%s signed two histories: new versions from it are refused", strings.Join(st.Frozen, ", "))
	}
	return nil
}

// frozen returns an error while a fork has frozen a checksum database. It asks the databases,
// because the replica's status omits forks that are not yet committed to the catalog.
func (n *Node) frozen(ctx context.Context) error {
	for _, db := range n.storage.databases {
		if err := db.Frozen(ctx); err != nil {
			return err
		}
	}
	return nil
}
