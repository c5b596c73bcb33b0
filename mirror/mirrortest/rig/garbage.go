package rig

import (
	"context"
	"fmt"
	"iter"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
)

const TrashKeep = 7 * 24 * time.Hour

// Next lets a node of the test cluster serve as the collector's catalog.
func (n *Node) Next(context.Context) (int64, error) {
	n.Cluster.mu.Lock()
	defer n.Cluster.mu.Unlock()
	return int64(len(n.AppliedChanges)), nil
}

func (n *Node) Manifests(context.Context) iter.Seq2[artifact.Manifest, error] {
	return func(yield func(artifact.Manifest, error) bool) {
		for _, m := range n.Index.State().Manifests {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (n *Node) Settle(context.Context) error {
	n.Cluster.mu.Lock()
	defer n.Cluster.mu.Unlock()
	switch {
	case !n.Cluster.Quorum:
		return fmt.Errorf("no leader: %w", artifact.ErrNoQuorum)
	case n.applied < len(n.Cluster.Log):
		return fmt.Errorf("entry %d is not here: %w", n.applied, artifact.ErrUnavailable)
	}
	return nil
}

// Orphan stores bytes that no manifest names.
func (n *Node) Orphan(data []byte) artifact.Ref {
	n.T.Helper()
	d, err := n.Store.Create(1 << 20)
	if err != nil {
		n.T.Fatal(err)
	}
	if _, err := d.Write(data); err != nil {
		n.T.Fatal(err)
	}
	ref, err := d.Commit()
	if err != nil {
		n.T.Fatal(err)
	}
	return ref
}

// Pass advances the clock of n, and runs a pass of the collector.
func (n *Node) Pass(after time.Duration) upkeep.Garbage {
	n.T.Helper()
	g, err := n.TryPass(after)
	if err != nil {
		n.T.Fatal(err)
	}
	return g
}

func (n *Node) TryPass(after time.Duration) (upkeep.Garbage, error) {
	n.Lives(after)
	return n.Parts.Collector.Collect(n.T.Context(), false)
}

// Lives advances the collector's clock.
func (n *Node) Lives(d time.Duration) { n.lived.Add(int64(d)) }

func (n *Node) clock() time.Time { return time.Now().Add(time.Duration(n.lived.Load())) }

// Due stores an orphan that is old enough for the next pass to collect it.
func (n *Node) Due(data []byte) artifact.Ref {
	n.T.Helper()
	ref := n.Orphan(data)
	n.Pass(0)
	n.Lives(upkeep.Leftover)
	return ref
}

// ManifestOf returns a manifest without parts, in the form that is sent to peers with a blob.
func (n *Node) ManifestOf(mv module.Version) artifact.Manifest {
	n.T.Helper()
	rec, err := n.Cluster.Sums.Record(n.T.Context(), mv)
	if err != nil {
		n.T.Fatal(err)
	}
	man := artifact.Manifest{Module: mv, Record: rec}
	man.ZipSum, man.ModSum = n.Cluster.Up.Sums(mv)
	return man
}
