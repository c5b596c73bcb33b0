package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/upstream"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// openFollowed returns the mirror whose modules this node copies ahead, or nil.
func (n *Node) openFollowed() (*upstream.Site, error) {
	switch {
	case n.config.KeepsAll():
		return n.edge.below(""), nil
	case n.config.Follow.URL == "":
		return nil, nil
	}

	site, err := upstream.NewSite(n.config.Follow.URL, n.upstreamConfig())
	if err != nil {
		return nil, config.Errorf("--follow: %v", err)
	}
	n.closers.add(site.Close)

	n.log.Warn("this mirror does not obey the one that it follows, and keeps serving versions that are removed or " +
		"denied there; to obey it, run modmirror edge with --keep-all")
	return site, nil
}

func (n *Node) openFollower() error {
	site, err := n.openFollowed()
	if site == nil {
		return err
	}

	c, owner := n.config.Follow, feedOwner{n.replica, &n.members}
	n.follower, err = feed.New(feed.Config{
		Source: site, Target: skipDropped{acquirer{n.mirror}, n}, Dir: n.config.DataDir, Cluster: n.replica.Cluster, Lead: owner.isSelf, Heard: owner.heardClaims,
		Parallel: c.Parallel, Zips: n.mirror.Fetcher().AcquireZips(c.Parallel), Once: c.Once != nil, Policy: feedCatalog{n.replica.Catalog, n}.PolicyVersion,
		Private: n.edge != nil, RetryFor: n.config.Limits.RetryFor, Log: n.log, Metrics: n.metrics,
	})
	return err
}

// feedCatalog is the catalog behind /index.
type feedCatalog struct {
	replicate.Reader
	n *Node
}

func (c feedCatalog) Cluster() string { return c.n.replica.Cluster() }

func (c feedCatalog) PolicyVersion(ctx context.Context) int64 {
	_, _ = c.n.policy.Current(ctx) // loads a new policy; requests report its error
	return c.n.policy.Version()
}

// feedOwner decides which node of a cluster follows the other mirror.
type feedOwner struct {
	replica *replicate.Node
	members *cluster.Members
}

// isSelf reports whether this node should follow the other mirror. The leader follows if it has
// --follow. Otherwise, the reachable node with --follow and the lowest id follows. If two nodes
// follow for a while, they only duplicate work.
func (o feedOwner) isSelf() bool {
	st, err := o.replica.Status(context.Background())
	if err != nil || st.Leader == "" || st.Leader == st.ID {
		return err == nil && st.Leader != ""
	}
	for _, m := range o.members.Others() {
		if s, seen, ok := o.members.LastStatus(m.ID); ok && seen.Healthy && s.Follows && !s.Draining && (m.ID == st.Leader || m.ID < st.ID) {
			return false
		}
	}
	return true
}

// heardClaims returns the last progress that each other node has reported, even if it is down now.
func (o feedOwner) heardClaims() (all []feed.Claim) {
	for _, m := range o.members.Others() {
		if s, _, ok := o.members.LastStatus(m.ID); ok {
			if c := parseClaim(s.Feed); c != nil {
				all = append(all, *c)
			}
		}
	}
	return all
}

func marshalClaim(c *feed.Claim) json.RawMessage {
	if c == nil {
		return nil
	}
	b, err := json.Marshal(c)
	if err != nil {
		panic(err) // a claim has only strings and times
	}
	return b
}

// parseClaim returns nil if b is empty or malformed.
func parseClaim(b json.RawMessage) (c *feed.Claim) {
	if json.Unmarshal(b, &c) != nil {
		return nil
	}
	return c
}

// follow runs the follower until ctx ends or, with --once, until all modules are copied.
func (n *Node) follow(ctx context.Context) error {
	err := n.follower.Run(ctx)
	if once := n.config.Follow.Once; once != nil && ctx.Err() == nil {
		once(n.follower.Status(), err)
		return nil
	}
	return err
}

// acquirer is the mirror as the follower's target.
type acquirer struct{ *mirror.Mirror }

// Acquire adjusts the error for the follower, which skips a version after ErrPolicy. A version that
// no client could request is skipped. If the source or the checksum database refuses this mirror,
// the version is still wanted, so it counts as unavailable.
func (a acquirer) Acquire(ctx context.Context, mv module.Version, k artifact.Kind) error {
	err := a.Fetcher().Acquire(ctx, mv, k)
	said := (*upstream.Error)(nil)
	switch {
	case errors.Is(err, artifact.ErrBadRequest):
		return fmt.Errorf("%w: %w", err, artifact.ErrPolicy)
	case errors.Is(err, artifact.ErrPolicy) && errors.As(err, &said):
		return fmt.Errorf("%v: %w", err, artifact.ErrUnavailable)
	}
	return err
}
