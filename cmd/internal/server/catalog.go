package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"modmirror/cmd/internal/feature/policy"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// nodeCatalog adapts the catalog to the interfaces of the parts that read it.
type nodeCatalog struct {
	replicate.Reader
	replica *replicate.Node
	cluster *cluster.Cluster
	private *private.List
}

func (n *Node) catalog() nodeCatalog {
	return nodeCatalog{Reader: n.replica.Catalog, replica: n.replica, cluster: n.cluster, private: n.privateModules}
}

func (c nodeCatalog) Cluster() string { return c.replica.Cluster() }

func (c nodeCatalog) Next(context.Context) (int64, error) {
	seq, _ := c.Root()
	return seq, nil
}

func (c nodeCatalog) Records(ctx context.Context, _ string, from int64) iter.Seq2[artifact.Change, error] {
	return c.Changes(ctx, from)
}

// ReadAs and Twins let the commands "remove", "who" and "affected" find the other paths under which
// a private module is served, in the same way as package guard does.
func (c nodeCatalog) ReadAs(path string, info artifact.RevInfo) string {
	return cmp.Or(info.ReadAs(), guard.StoredAlias(c.private, path, info).Path)
}

func (c nodeCatalog) Twins(path string) []string { return c.private.Twins(path) }

// Settle waits until this node's catalog is current, so that the caller can tell which blobs are
// unused. It fails while the catalog cannot be trusted. It implements [upkeep.Names].
func (c nodeCatalog) Settle(ctx context.Context) error {
	st, err := c.replica.Status(ctx)
	switch {
	case err != nil:
		return err
	case st.Damage != "":
		return fmt.Errorf("%s: %w", damagedCatalog, artifact.ErrDamaged)
	case st.Diverged != "" || st.Refused != "":
		return fmt.Errorf("%s%s: %w", st.Diverged, st.Refused, artifact.ErrUnavailable)
	case c.replica.Histories.Verdict().Behind:
		return fmt.Errorf("the bucket has versions that this cluster lacks: %w", artifact.ErrUnavailable)
	case st.Fault != "":
		return fmt.Errorf("%s: %w", st.Fault, artifact.ErrUnavailable)
	}

	err = errors.Join(c.replica.Histories.Err(), c.cluster.Raft.Members.Refused(), c.cluster.CheckCaughtUp())
	if err != nil {
		return fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	return c.cluster.Raft.Settle(ctx)
}

// policyCatalog adds the version of the policy, for the parts that list or copy allowed versions.
type policyCatalog struct {
	nodeCatalog
	enforcer *policy.Enforcer
}

func (n *Node) policyCatalog() policyCatalog { return policyCatalog{n.catalog(), n.rules.enforcer} }

// PolicyVersion returns the version number of the latest policy that this node has loaded
// successfully.
func (c policyCatalog) PolicyVersion(ctx context.Context) int64 {
	// Load the policy if it has changed. A load error is ignored here, because client requests
	// report it.
	_, _ = c.enforcer.Current(ctx)
	return c.enforcer.Version()
}
