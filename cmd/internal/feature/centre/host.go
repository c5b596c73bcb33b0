package centre

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard"
	"modmirror/replicate/cluster"
)

// Host tells the part that signs the cluster's rules about this node. It implements sites.Host.
type Host struct {
	Cluster *cluster.Cluster
	Guard   *guard.Guard
	Private func(modulePath string) bool
}

// Sync waits until the catalog has all committed changes.
func (h Host) Sync(ctx context.Context) error { return h.Cluster.Raft.Sync(ctx) }

// IsPrivate reports whether a module's name must be kept secret.
func (h Host) IsPrivate(modulePath string) bool { return h.Private(modulePath) }

// CheckCurrent returns an error if this node's rules may be outdated.
func (h Host) CheckCurrent(ctx context.Context) error {
	return h.Cluster.Freshness.Check(ctx, cluster.VersionRules)
}

// AliasOf returns the path of the repository that hosts a version, or "".
func (h Host) AliasOf(ctx context.Context, m module.Version) string {
	// Ignore the error, so that one unreadable .info file does not keep all the other rules from
	// being sent.
	alias, _ := h.Guard.AliasOf(ctx, m)
	return alias.Path
}
