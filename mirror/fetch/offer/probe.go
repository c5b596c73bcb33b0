package offer

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// testOutage adds the result of a test download, or of a test of the checksum database, to the view.
func (s *selection) testOutage(ctx context.Context, need choose.Need) error {
	tested := s.at(need.Versions[0])

	var obstacle error
	if need.Kind == choose.NeedSigning {
		obstacle = s.checkSign(ctx, s.req.Request, tested)
		choose.Put(&s.outage.SignErrs, tested.Version, obstacle)
	} else {
		obstacle = s.checkFetch(ctx, tested)
		man, err := s.config.Resolver.Manifest(context.WithoutCancel(ctx), tested)
		if err != nil {
			return err
		}
		s.outage.Download = &choose.Download{Err: obstacle, HasGoMod: !man.Mod.IsZero()}
	}

	isWorking := obstacle == nil && (s.outage.Download == nil || s.outage.Download.Err == nil)
	if isWorking && s.whole.Staleness.IsUnconfirmed() && !s.hasReread {
		s.reread(ctx)
	}
	return nil
}

// reread replaces a stale response. A test has waited for its refresh, which may have found a new version.
func (s *selection) reread(ctx context.Context) {
	cached := artifact.Request{Op: s.req.Op, Module: s.req.Module, CachedOnly: true}
	newer, _, err := s.config.Resolver.ListOrLatest(ctx, cached)
	if err == nil && !bytes.Equal(newer.Body, s.whole.Body) {
		s.setSource(newer)
		s.hasReread, s.outage.Download = true, nil
		s.view.Facts, s.view.Sets, s.view.Stored, s.view.CachedList = nil, nil, nil, nil
	}
}

// checkFetch returns an error if clients cannot download a listed version that is not stored.
func (s *selection) checkFetch(ctx context.Context, missing module.Version) error {
	var err error
	fetch := func(ctx context.Context, k artifact.Kind) error {
		if s.req.Tagged && s.isGitTag(missing) {
			_, _, err = s.config.Resolver.Query(ctx, missing, resolve.AllowNetwork)
			return err
		}

		test := artifact.Request{Op: artifact.OpArtifact, Module: missing, Kind: k}
		if _, err = s.CheckRequest(ctx, test, guard.Alias{}); err == nil {
			err = s.config.Fetcher.Ensure(ctx, test)
		}
		return err
	}

	if s.canDownload(ctx, fetch) {
		return nil
	}
	return cmp.Or(err, artifact.ErrUnavailable)
}

// canDownload reports whether new versions can be fetched. If the source's response was stale, it first
// waits for the refresh. An answer that has just expired is stale too. For fetch, see
// [health.Monitor.CanDownload].
func (s *selection) canDownload(ctx context.Context, fetch func(context.Context, artifact.Kind) error) bool {
	r := s.config.Resolver
	if s.whole.Staleness.IsUnconfirmed() && !r.IsRefreshed(ctx, s.req.Request, s.start) {
		return false
	}
	return r.Health.CanDownload(ctx, s.view.Path, fetch)
}

// hasLocalFault reports whether the obstacle for a module from git is one that no retry repairs, such as
// the full disk of a single node.
func (s *selection) hasLocalFault() bool {
	isLocal := errors.Is(s.obstacle, artifact.ErrLocal) || errors.Is(s.obstacle, artifact.ErrNoSpace)
	return isLocal && s.view.Source.HasUnmarkedFaults && s.config.Resolver.IsSingleNode()
}

func noDownload(context.Context, artifact.Kind) error { return nil }

// isGitTag reports whether a download of mv could make a tag permanent.
func (f *Filter) isGitTag(mv module.Version) bool {
	return f.config.Resolver.Source(mv.Path).TagsCanChange && !module.IsPseudoVersion(mv.Version)
}

// checkSign returns an error if the cluster's checksum database cannot currently sign new records.
// It tests this with the newest version, which the go command is about to look up anyway to read
// its retractions. Only its request for a list may therefore store a git tag.
//
// If a short Retry-After leaves too few attempts to show an outage of the record's source, the
// result is nil. The client's own lookup then has the whole retry window.
func (f *Filter) checkSign(ctx context.Context, req artifact.Request, newest module.Version) error {
	cachedOnly := f.isGitTag(newest) && (req.Tagged || req.Op != artifact.OpList)
	inconclusive := false
	prove := func(ctx context.Context) (artifact.Record, error) {
		wasPaused := false
		record, err := retry.Briefly(ctx, f.config.Retry, func(ctx context.Context) (artifact.Record, error) {
			record, err := f.config.Fetcher.Record(ctx, newest, cachedOnly)
			if paused, _ := f.config.Retry.IsPaused(err); paused {
				wasPaused = true
			}
			return record, err
		})

		inconclusive = wasPaused && retry.IsIsolated(err)
		return record, err
	}

	err := f.config.OwnSumDB.CheckSigning(ctx, newest, f.staleWait, prove)
	// A version without its LFS files shows no failure to sign. To omit it would give older code.
	if inconclusive || errors.Is(err, artifact.ErrLFS) {
		return nil
	}
	return err
}
