package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate"
)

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
		Settle:     garbageCatalog{n.replica.Catalog, n}.Settle,
		// The cluster ranks the nodes that can fetch, and a node evicts zips only if no other node
		// ranks ahead of it. If all disks are full, no node is ranked, and every node with upstream
		// access evicts.
		IsOwner:  func() bool { return n.sources.upstream != nil && len(n.cluster.Owners.Of("max-size").Ahead) == 0 },
		Upstream: n.sources.upstream,
		Budget:   n.config.Limits.Zip,
		Private:  n.privateModules,
		Log:      n.log,
		Metrics:  n.metrics,
	})
}

// storedOrigins lets the commands "remove", "who" and "affected" find the other paths under which a
// private module is served, in the same way as package guard does.
type storedOrigins struct {
	replicate.Reader
	entries *private.List
}

func (s storedOrigins) ReadAs(path string, info artifact.RevInfo) string {
	return cmp.Or(info.ReadAs(), guard.StoredAlias(s.entries, path, info).Path)
}

func (s storedOrigins) Twins(path string) []string { return s.entries.Twins(path) }

// garbageCatalog adapts the catalog for the garbage collector that deletes unused blobs.
type garbageCatalog struct {
	replicate.Reader
	n *Node
}

func (x garbageCatalog) Next(context.Context) (int64, error) {
	seq, _ := x.Root()
	return seq, nil
}

// Settle waits until this node's catalog is current, so that the caller can tell which blobs are
// unused. It fails while the catalog cannot be trusted. It implements [upkeep.Names].
func (x garbageCatalog) Settle(ctx context.Context) error {
	st, err := x.n.replica.Status(ctx)
	switch {
	case err != nil:
		return err
	case st.Damage != "":
		return fmt.Errorf("%s: %w", damagedCatalog, artifact.ErrDamaged)
	case st.Diverged != "" || st.Refused != "":
		return fmt.Errorf("%s%s: %w", st.Diverged, st.Refused, artifact.ErrUnavailable)
	case st.Fault != "":
		return fmt.Errorf("%s: %w", st.Fault, artifact.ErrUnavailable)
	}

	if err := errors.Join(x.n.replica.Fence.Err(), x.n.members.Refused(), x.n.cluster.CheckCaughtUp()); err != nil {
		return fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	return x.n.cluster.Raft.Settle(ctx)
}
