// Package follow copies the modules of another mirror before clients ask for them. It serves --follow,
// and an edge with --keep-all. Package mirror/remote/feed has the protocol.
package follow

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"

	"golang.org/x/mod/module"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/units"
	"modmirror/mirror/fetch"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/upstream"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// Config configures a Follower. All fields are required.
type Config struct {
	Settings      config.Node
	Source        *upstream.Endpoint // the followed mirror
	CopiesPrivate bool               // whether Source has a credential for private modules, as on an edge
	Replica       *replicate.Node
	Members       *cluster.Members
	Fetcher       *fetch.Fetcher
	// PolicyVersion returns the version of the policy that this node has loaded.
	PolicyVersion func(context.Context) int64
	Log           *slog.Logger
	Metrics       prometheus.Registerer
}

// Follower copies the modules of another mirror.
type Follower struct {
	follower *feed.Follower
	settings config.Follow
}

// New returns a Follower. The caller must call Run.
func New(c Config) (*Follower, error) {
	settings := c.Settings.Follow
	follower, err := feed.New(feed.Config{
		Source:   c.Source,
		Target:   acquirer{&c},
		Cluster:  feedCluster{&c},
		Dir:      c.Settings.DataDir,
		Parallel: settings.Parallel,
		Zips:     c.Fetcher.ZipConcurrency(settings.Parallel),
		Once:     settings.Once != nil,
		Private:  c.CopiesPrivate,
		RetryFor: c.Settings.Limits.RetryFor,
		Log:      c.Log,
		Metrics:  c.Metrics,
	})
	if err != nil {
		return nil, err
	}
	return &Follower{follower: follower, settings: settings}, nil
}

// Run copies modules from the other mirror until ctx is done. With --once, it returns when all have
// been copied.
func (f *Follower) Run(ctx context.Context) error {
	err := f.follower.Run(ctx)
	if f.settings.Once != nil && ctx.Err() == nil {
		f.settings.Once(f.follower.Status(), err)
		return nil
	}
	return err
}

// Describe adds the progress to the node's status.
func (f *Follower) Describe(_ context.Context, s *api.Status) { s.Follow = new(f.follower.Status()) }

// Claim returns the progress for the status that this node sends to its peers, or nil.
func (f *Follower) Claim() json.RawMessage { return marshalClaim(f.follower.Claim()) }

// Problems reports a failing feed, and versions that could not be copied.
func (f *Follower) Problems(_ context.Context, l *problem.List) {
	st := f.follower.Status()
	// Leave the error out of this public message, because it may contain a private module's name.
	if st.State == feed.StateFailing {
		l.Add(problem.Follow, "cannot follow the feed of --follow",
			"modmirror status on this node has the reason")
	}
	if st.Refused+st.Failed > 0 {
		l.Add(problem.Follow, "the copy of --follow lacks "+units.Count(st.Refused+st.Failed, "version"),
			"modmirror status on this node lists them")
	}
}

// feedCluster lets the nodes of a cluster choose one of them to copy the other mirror, and share
// its progress. It implements [feed.Cluster].
type feedCluster struct{ config *Config }

func (o feedCluster) ID() string { return o.config.Replica.Cluster() }

func (o feedCluster) PolicyVersion(ctx context.Context) int64 { return o.config.PolicyVersion(ctx) }

// ShouldFollow reports whether this node should follow the other mirror. The leader follows if it
// has --follow. Otherwise, the reachable node with --follow and the lowest id follows. If two nodes
// follow for a while, they only duplicate work.
func (o feedCluster) ShouldFollow() bool {
	st, err := o.config.Replica.Status(context.Background())
	if err != nil || st.Leader == "" {
		return false
	}
	if st.Leader == st.ID {
		return true
	}

	for _, m := range o.config.Members.Others() {
		s, seen, ok := o.config.Members.LastStatus(m.ID)
		reachable := ok && seen.Healthy
		canFollow := reachable && s.Follows && !s.Draining
		if canFollow && (m.ID == st.Leader || m.ID < st.ID) {
			return false
		}
	}
	return true
}

// Claims returns the last progress that each other node has reported, even if it is down now.
func (o feedCluster) Claims() (all []feed.Claim) {
	for _, m := range o.config.Members.Others() {
		if s, _, ok := o.config.Members.LastStatus(m.ID); ok {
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
		panic(err) // unreachable: the struct contains only strings and times
	}
	return b
}

// parseClaim decodes the copying progress that a peer reported. It returns nil if b is empty or
// malformed.
func parseClaim(b json.RawMessage) (c *feed.Claim) {
	if json.Unmarshal(b, &c) != nil {
		return nil
	}
	return c
}

// acquirer lets the follower store versions in this node's mirror.
type acquirer struct{ config *Config }

// Acquire fetches an artifact and translates the error for the follower, which skips a version on
// ErrPolicy. An invalid version becomes ErrPolicy, since no client could request it. A refusal by
// the source or the checksum database becomes ErrUnavailable, so that the follower retries.
func (a acquirer) Acquire(ctx context.Context, mv module.Version, k artifact.Kind) error {
	// Do not refetch a zip that was evicted to stay within --max-size.
	if k == artifact.Zip && a.config.Settings.Retention.MaxSize > 0 {
		if _, dropped, err := a.config.Replica.Retention.LastDrop(ctx, mv); err != nil || dropped {
			return err
		}
	}

	err := a.config.Fetcher.Acquire(ctx, mv, k)
	_, fromSource := errors.AsType[*upstream.Error](err)
	switch {
	case errors.Is(err, artifact.ErrBadRequest):
		return fmt.Errorf("%w: %w", err, artifact.ErrPolicy)
	case errors.Is(err, artifact.ErrPolicy) && fromSource:
		return fmt.Errorf("%v: %w", err, artifact.ErrUnavailable)
	}
	return err
}
