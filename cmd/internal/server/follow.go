package server

import (
	"context"
	"errors"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/follow"
	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/records"
	"modmirror/mirror/upstream"
)

// followerRecordsEvery is how often a follower requests the cluster id of the followed mirror.
const followerRecordsEvery = 5 * time.Second

// openFollowed adds the mirror of --follow to the parts of a member, if there is one.
func openFollowed(n *Node, p *roleParts) (err error) {
	if n.config.Follow.URL == "" {
		return nil
	}

	if p.followed, err = upstream.NewEndpoint(n.config.Follow.URL, n.upstreamConfig()); err != nil {
		return config.Errorf("--follow: %v", err)
	}
	n.parts.onClose(p.followed.Close)
	n.log.Warn("this mirror does not enforce the policy of the one that it follows, and keeps serving versions " +
		"that are removed or denied there; to enforce it, run modmirror edge with --keep-all")

	primary := follow.Primary{Source: p.followed, Router: n.sources.router, Private: n.privateModules}
	p.records = openRecords(n, primary, followerRecordsEvery, func(string) bool { return true })
	return nil
}

// openRecords returns the part that compares this node's private versions with those of its primary.
func openRecords(n *Node, primary records.Primary, every time.Duration, mayStore func(string) bool) *records.Checker {
	checker := records.New(records.Config{
		Primary:    primary,
		Every:      every,
		Catalog:    n.replica.Catalog,
		IsCaughtUp: func() bool { return n.cluster.CheckCaughtUp() == nil },
		IsWithheld: func(ctx context.Context, mv module.Version) bool {
			removed := errors.As(n.replica.Catalog.Retention().CheckRemoved(ctx, mv), new(*artifact.RemovedError))
			return removed || !mayStore(mv.Path)
		},
		Dir: n.config.DataDir,
		Log: n.log,
	})

	n.parts.onRun(checker.Run)
	return checker
}

// openFollower returns nil unless the node copies the feed of another mirror.
func openFollower(n *Node) (*follow.Follower, error) {
	if n.role.followed == nil {
		return nil, nil
	}

	f, err := follow.New(follow.Config{
		Settings:      n.config,
		Source:        n.role.followed,
		CopiesPrivate: !n.role.isPrimary,
		Replica:       n.replica,
		Members:       &n.members,
		Fetcher:       n.modules.Fetcher,
		PolicyVersion: n.policyCatalog().PolicyVersion,
		Log:           n.log,
		Metrics:       n.metrics,
	})
	if err != nil {
		return nil, err
	}

	n.parts.add(part{run: f.Run})
	return f, nil
}
