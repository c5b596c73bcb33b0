package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// openPublished opens a published artifact. If the local blob is missing or damaged, it fetches a
// copy from a peer or the bucket.
func (f *Fetcher) openPublished(ctx context.Context, man artifact.Manifest, k artifact.Kind) (Artifact, error) {
	a, err := f.openStored(ctx, man, k)
	if !errors.Is(err, artifact.ErrDamaged) || !k.IsBlob(man.Ref(k).Size) {
		return a, err
	}

	f.quarantine(ctx, man, k, err)
	// Try again, in case the error was transient or the blob has just been repaired.
	if a, err := f.openStored(ctx, man, k); err == nil {
		return a, nil
	}

	if f.config.NoOtherCopies || !f.config.Puller.HasSources() {
		return a, err
	}
	return f.fetchFromPeer(ctx, man, k, err)
}

// openStored opens an artifact from the catalog or the local disk. The error matches fs.ErrNotExist
// if the manifest does not list the artifact. It matches artifact.ErrDamaged if the artifact is
// listed, but is missing or corrupt.
func (f *Fetcher) openStored(ctx context.Context, man artifact.Manifest, k artifact.Kind) (a Artifact, err error) {
	a.Ref = man.Ref(k)
	if a.Ref.IsZero() {
		return a, artifact.NotExist("%s %s: not stored", man.Module, k)
	}
	if !k.IsBlob(a.Ref.Size) {
		a.Bytes, err = f.catalog.Inline(ctx, man, k)
		return a, err
	}

	a.File, err = f.gate.Open(ctx, man, k)
	if errors.Is(err, fs.ErrNotExist) && !f.config.Syncer.KeepsAll() && k == artifact.Zip {
		err = notCachedError{}
	} else if errors.Is(err, fs.ErrNotExist) {
		err = upkeep.ErrMissing
	}
	if err != nil {
		return Artifact{}, fmt.Errorf("%s %s: %w", man.Module, k, err)
	}
	return a, nil
}

// notCachedError is the error for a missing zip on a node that keeps only some zips. It wraps
// [upkeep.ErrMissing], so that the zip is fetched in the same way as a lost one.
type notCachedError struct{}

func (notCachedError) Error() string { return "published, but not in this node's cache" }
func (notCachedError) Unwrap() error { return upkeep.ErrMissing }

// fetchFromPeer copies a blob from a peer or the bucket, and opens it. openErr is the reason why
// the local copy could not be opened. If no source has the blob, the returned error wraps openErr.
func (f *Fetcher) fetchFromPeer(ctx context.Context, man artifact.Manifest, k artifact.Kind,
	openErr error) (Artifact, error) {
	if !f.config.Syncer.KeepsAll() {
		defer f.config.Store.Reserve(man.Ref(k).Digest)() // prevent eviction until the blob is open
	}

	contents, err := f.config.Puller.Pull(ctx, man, k)
	switch {
	case contents != nil:
		return Artifact{Ref: man.Ref(k), Bytes: contents}, nil
	case err == nil:
		return f.openStored(ctx, man, k)
	case gate.IsForged(err) || flight.IsWaitError(err) || ctx.Err() != nil:
		return Artifact{}, fmt.Errorf("%s %s: %w", man.Module, k, err)
	}

	f.config.Log.Info("no other node has the bytes that are missing here",
		"module", man.Module.Path, "version", man.Module.Version, "kind", k, "digest", man.Ref(k).Digest, "err", err)
	return Artifact{}, retry.Either(fmt.Errorf("%w; other nodes: %v", openErr, err), err)
}

// FetchRest implements [transfer.UpstreamFunc].
func (f *Fetcher) FetchRest(ctx context.Context, man artifact.Manifest, resume *artifact.Resume,
	accept func(body io.Reader, size int64, source string) error) error {
	if f.config.Resolver.IsOffline() {
		return artifact.ErrOffline
	}
	if f.config.Private.IsFromGit(man.Module.Path) {
		return fmt.Errorf("a clone would start from zero, and may share the slow link: %w", errors.ErrUnsupported)
	}
	if err := cmp.Or(f.config.Guard.MayStore(ctx, man, artifact.Zip), f.checkHasSource(man, artifact.Zip)); err != nil {
		return err
	}
	return f.config.Upstream.Open(man.Module).Fetch(ctx, artifact.Zip, resume, accept)
}

// Cached returns the subset of the given versions that can be served without the upstream. With
// [Config.NoOtherCopies], a manifest is not enough, because it remains after the zip is evicted.
func (f *Fetcher) Cached(ctx context.Context, path string, held []string) (cached []string) {
	if !f.config.NoOtherCopies {
		return held
	}

	for _, v := range held {
		man, err := f.catalog.Manifest(ctx, module.Version{Path: path, Version: v})
		if err == nil && f.config.Store.Has(man.Zip) {
			cached = append(cached, v)
		}
	}
	return cached
}

// OpenZip opens the zip of a stored version. The file is nil if the zip had to be fetched and this
// node has no disk space for it.
func (f *Fetcher) OpenZip(ctx context.Context, man artifact.Manifest) (*os.File, error) {
	a, err := f.openPublished(ctx, man, artifact.Zip)
	return a.File, err
}

// OpenZipFor is like OpenZip. Unless background is nil, a copy into this zone obeys --wan-limit.
func (f *Fetcher) OpenZipFor(ctx context.Context, man artifact.Manifest,
	background *artifact.Background) (*os.File, error) {
	mayPull := !f.config.NoOtherCopies && f.config.Puller.HasSources()
	if background != nil && mayPull && !f.config.Store.Has(man.Zip) {
		defer f.config.Store.Reserve(man.Zip.Digest)() // prevent eviction until the zip is open
		if err := f.config.Puller.PullZip(ctx, man, background); err != nil {
			return nil, err
		}
	}
	return f.OpenZip(ctx, man)
}

// Refill fetches a published blob that [upkeep.Syncer] has found missing from this node. It falls
// back on the upstream only if every peer reports that it lacks the blob, or if this node has lost
// its copy. This keeps nodes that are merely catching up from all downloading from the upstream.
func (f *Fetcher) Refill(ctx context.Context, man artifact.Manifest, k artifact.Kind, lost bool) error {
	ctx, cancel := transfer.RefillContext(ctx)
	defer cancel()

	err := fmt.Errorf("there is no other node: %w", fs.ErrNotExist)
	if f.config.Puller.HasSources() {
		err = f.config.Puller.Refill(ctx, man, k)
	}
	mayAskUpstream := !f.config.Resolver.IsOffline() && (lost || errors.Is(err, fs.ErrNotExist))
	if err == nil || ctx.Err() != nil || !mayAskUpstream {
		return err
	}

	if _, _, upstreamErr := f.fetchUpstream(ctx, man.Module, k, f.config.Flights.ClientWait); upstreamErr != nil {
		return fmt.Errorf("other nodes: %v; upstream: %w", err, upstreamErr)
	}
	return nil
}

func (f *Fetcher) damageJob(d artifact.Digest) flight.Job {
	return f.config.Flights.Job("damaged "+d.String(), f.config.Flights.ZipBudget, f.inspections)
}

// quarantine has the syncer check an unreadable blob and quarantine it, and waits for the result.
// Errors are ignored: if the blob cannot be moved, the repair overwrites it.
func (f *Fetcher) quarantine(ctx context.Context, man artifact.Manifest, k artifact.Kind, readErr error) {
	_, _, _ = flight.Do(ctx, f.damageJob(man.Ref(k).Digest), func(ctx context.Context) (any, error) {
		return nil, f.config.Syncer.HandleReadError(ctx, man, k, readErr)
	})
}

// reportDamage asks the syncer to check and repair a blob. It does not wait.
func (f *Fetcher) reportDamage(d artifact.Digest, by upkeep.Finder, cause error) {
	flight.Start(f.damageJob(d), func(ctx context.Context) (any, error) {
		return f.config.Syncer.Condemn(ctx, d, by, cause)
	})
}

// ReportUnreadable requests a check of a blob that could not be sent to a peer. It does not wait.
func (f *Fetcher) ReportUnreadable(d artifact.Digest, cause error) {
	f.reportDamage(d, upkeep.ByPeer, cause)
}

// ReportShortRead requests a check of a blob after a response ended early. It does not wait.
func (f *Fetcher) ReportShortRead(d artifact.Digest) {
	f.config.Store.ForgetVerified(d)
	f.reportDamage(d, upkeep.ByRead, fmt.Errorf("a response was truncated: %w", artifact.ErrDamaged))
}

// ReportForged tells the syncer that a published blob does not match its checksum record, so that
// this node does not count it as stored. It does not wait.
func (f *Fetcher) ReportForged(man artifact.Manifest, k artifact.Kind) {
	job := f.config.Flights.Job("forged "+flight.Key(k, man.Module), f.config.Flights.FetchBudget, f.inspections)
	flight.Start(job, func(ctx context.Context) (any, error) { return nil, f.config.Syncer.Forged(ctx, man, k) })
}
