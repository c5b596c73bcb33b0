package git

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Ask returns a module's list or @latest, or resolves a branch, tag or commit. The reply is as old as
// the refs behind it. After an error it has only that time, and only if the refs could be read.
func (s *Source) Ask(ctx context.Context, q artifact.Question) (reply artifact.Reply, err error) {
	mv := module.Version{Path: q.Module.Path}
	switch {
	case q.Op == artifact.OpList:
		reply, err = s.list(ctx, mv)
	case q.Op == artifact.OpLatest, q.Module.Version == "latest":
		reply, err = s.latest(ctx, mv)
	default:
		reply, err = s.query(ctx, q.Module)
	}

	if err != nil {
		return artifact.Reply{AsOf: reply.AsOf}, err
	}
	return reply, nil
}

// list returns the module's tagged versions. If there are none, it returns an empty list if the
// module exists on the default branch, and an error otherwise.
func (s *Source) list(ctx context.Context, mv module.Version) (reply artifact.Reply, err error) {
	err = s.withModule(ctx, mv, time.Now(), s.forList(), func(m *mod) error {
		reply.AsOf = m.asOf
		list, err := m.versions(ctx)
		if err != nil {
			return err
		}

		if len(list) == 0 {
			list = []string{}
			_, err = m.headInfo(ctx)
		} else if m.readAs != "" {
			// If the module was read from a different repository than its path suggests, check that
			// @latest resolves. The mirror learns the actual repository from @latest, because a
			// version list cannot carry that information.
			_, err = m.highestInfo(ctx)
		}
		reply.Versions = list
		return m.markIfPackage(ctx, err)
	})
	return reply, err
}

// latest resolves @latest.
//
// For a private module, that is the highest tagged version, or the newest commit if there is none.
// The mirror requests @latest along with every version list, so the call must be cheap. When the
// mirror needs the newest commit, it sends a separate query for HEAD.
//
// For a public module it is the newest commit, because the go command requests @latest only if no
// tagged version is suitable.
func (s *Source) latest(ctx context.Context, mv module.Version) (reply artifact.Reply, err error) {
	err = s.withModule(ctx, mv, time.Now(), s.forList(), func(m *mod) (err error) {
		reply.AsOf = m.asOf

		var i *info
		if s.public != nil {
			i, err = m.headInfo(ctx)
		}
		if s.public == nil || artifact.IsAbsent(err) {
			i, err = m.highestInfo(ctx)
		}
		if err == nil {
			reply.Info = i.revInfo()
		}
		return m.markIfPackage(ctx, err)
	})
	return reply, err
}

// query resolves the branch, tag or commit in mv.Version.
func (s *Source) query(ctx context.Context, mv module.Version) (reply artifact.Reply, err error) {
	defer s.hosts.branches.begin(mv)()

	err = s.withModule(ctx, mv, time.Now(), s.forQuery(mv), func(m *mod) error {
		reply.AsOf = m.asOf

		i, err := m.stat(ctx, mv.Version)
		if err == nil && m.hasLeftStoredCommit(ctx, mv.Version, i) {
			i.Origin.Sum, err = m.sum(ctx, i)
		}
		if artifact.IsFailure(err) { // the host has listed a commit that the clone lacks
			return artifact.MayHaveMoved(err)
		}
		if err == nil {
			reply.Info = i.revInfo()
			s.tips.note(mv, m)
		}
		return err
	})
	return reply, s.tips.markIfMoved(mv, markIfUnreadable(err))
}
