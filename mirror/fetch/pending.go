package fetch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

// A pending artifact is verified and stored on this node, but not committed. It is served with a
// mark, and waits in the backlog until CommitPending commits it. There are two ways into the backlog:
// a commit has failed for lack of a quorum ([Config.PassThrough]), or the client does not wait for
// the commit ([Config.AsyncCommit]). Only the second kind survives a restart or a crash. The node
// then verifies each file again, and discards versions that were blocked or removed meanwhile.
//
// With [Config.AsyncCommit], each node that needs a file fetches its own copy. A zip may therefore
// enter a zone several times. If a build and "modmirror warm" request a file at once, the node may
// fetch it twice. Until the commit, a response has no ETag and supports no ranges, and
// /uncompressed sends the original zip.
//
// Requests from edges and other mirrors (User-Agent "modmirror/") still wait for the commit, except
// while there is no quorum. If a version needs a newer tree head, the client waits only for the
// commit of that tree head. If a checksum database has forked, AsyncCommit has no effect, and
// background commits pause.

const (
	// maxBacklogCommits is below the number of blobs that a peer admits at a time, so that the peer
	// still accepts those that clients wait for.
	maxBacklogCommits = 32

	// The delay between attempts to commit doubles from the minimum up to the maximum.
	minCommitDelay = time.Second
	maxCommitDelay = 30 * time.Second
)

// removePendingFiles removes the files in which earlier releases kept the pending artifacts.
func removePendingFiles(s *store.Store, log *slog.Logger) {
	dir := filepath.Join(s.Dir(), "pending")
	if files, err := os.ReadDir(dir); !errors.Is(err, fs.ErrNotExist) {
		log.Info("removed the uncommitted files of an earlier release; they are fetched again on request",
			"dir", dir, "files", len(files), "err", errors.Join(err, os.RemoveAll(dir)))
	}
}

// errorOf returns a [gate.UncommittedError] if the artifact is in the queue, waiting for a quorum,
// and nil otherwise.
func (p *PendingQueue) errorOf(k artifact.Kind, mv module.Version) error {
	if item := p.get(k, mv); item != nil && item.noQuorum.Load() {
		err := fmt.Errorf("%s %s: %w", mv, k, artifact.ErrNoQuorum)
		return &gate.UncommittedError{Verified: item.checked.Load(), Err: err}
	}
	return nil
}

// ServesUncommitted reports whether a module's artifacts may be served before they are committed.
// Private artifacts never are: until their checksums are committed, the two sides of a partitioned
// cluster could serve different bytes.
func (f *Fetcher) ServesUncommitted(modulePath string) bool {
	return f.config.PassThrough && !f.config.Private.IsServed(modulePath)
}

// keepUncommitted queues the artifact for a later commit if err is a [gate.UncommittedError]. If
// serving uncommitted artifacts is disabled ([Config.PassThrough]), it returns only the underlying
// error, so that the artifact is not served.
func (f *Fetcher) keepUncommitted(err error) error {
	u, ok := errors.AsType[*gate.UncommittedError](err)
	if !ok {
		return err
	}
	if !f.config.PassThrough {
		return u.Err
	}

	item := newPendingItem(u.Verified)
	item.noQuorum.Store(true)
	if f.pending.add(item) {
		f.pending.logOf(item).Info("served uncommitted, and kept until there is a quorum", "digest", item.Ref.Digest)
	} else {
		f.pending.logOf(item).Warn("served uncommitted and not kept: too many files are waiting for a quorum")
	}
	return err
}

// commitsLater reports whether a go command gets a new artifact before its commit.
func (f *Fetcher) commitsLater(ctx context.Context, mv module.Version, k artifact.Kind) bool {
	if f.config.AsyncCommit == nil || !f.ServesUncommitted(mv.Path) || f.config.Frozen(ctx) != nil {
		return false
	}
	return f.pending.get(k, mv) != nil || f.config.AsyncCommit(mv)
}

// getUncommitted fetches and opens a new artifact on this node, without waiting for another one.
func (f *Fetcher) getUncommitted(ctx context.Context, mv module.Version, k artifact.Kind) (a Artifact, _ error) {
	ctx, cancel := f.gate.WhileWriting(ctx)
	defer cancel()

	job := f.backlogJob(mv, k, f.config.Flights.Slots(k))
	got, outcome, err := flight.Do(ctx, job, func(ctx context.Context) (fetchResult, error) {
		return f.fetchToBacklog(ctx, mv, k)
	})
	if u, ok := errors.AsType[*gate.UncommittedError](err); ok {
		return f.openUncommitted(u.Verified)
	}

	switch {
	case err != nil:
		return a, fmt.Errorf("%s %s: %w", mv, k, err)
	case got.pending != nil:
		a, err = f.openUncommitted(got.pending)
		a.Deferred = f.config.Starved() == nil
	default:
		a, err = f.openPublished(ctx, got.man, k)
	}
	a.Outcome = outcome
	return a, artifact.NotAbsent(err)
}

// peerMayHelp reports whether a peer may be able to fetch an artifact after getUncommitted has
// returned err.
func peerMayHelp(err error) bool {
	isLocal := errors.Is(err, artifact.ErrUnavailable) || artifact.IsNodeSpecific(err) || disk.IsFull(err)
	return isLocal && !errors.Is(err, artifact.ErrUnrecorded)
}

// backlogJob returns the job under which fetchToBacklog runs. It has its own key, because a caller
// that needs a commit must not join it.
func (f *Fetcher) backlogJob(mv module.Version, k artifact.Kind, slots fairshare.Taker) flight.Job {
	return f.config.Flights.Job("backlog "+flight.Key(k, mv), f.config.Flights.Budget(k), slots).For(k, mv)
}

// fetchToBacklog is like ingest, but leaves the commit to CommitPending if the backlog has room.
func (f *Fetcher) fetchToBacklog(ctx context.Context, mv module.Version, k artifact.Kind) (_ fetchResult, err error) {
	if item := f.pending.get(k, mv); item != nil {
		if v, err := f.check(ctx, item); err == nil {
			return fetchResult{pending: v, bytes: v.Small}, nil
		}
	}

	defer f.noteAbsent(mv, k, &err)
	got, done, err := f.prepareFetch(ctx, mv, k)
	if done {
		return got, err
	}
	if !got.man.Ref(k).IsZero() || !f.ServesUncommitted(mv.Path) { // either has changed since the request
		return f.ingest(ctx, mv, k, gate.Options{})
	}

	v, err := f.gate.Verify(ctx, got.man, k)
	if err != nil {
		return fetchResult{}, err
	}

	item := newPendingItem(v)
	saving := trace.Begin(ctx, trace.Store)
	err = f.pending.save(item)
	saving.End()
	if err != nil {
		f.pending.logOf(item).Info("the client waits for the commit", "err", err)
		return f.commitItem(ctx, item)
	}
	return fetchResult{pending: v, bytes: v.Small}, nil
}

// check returns the artifact of an item. If the item was read from disk, check verifies it first,
// and drops it if it is invalid.
func (f *Fetcher) check(ctx context.Context, item *pendingItem) (*gate.Verified, error) {
	if v := item.checked.Load(); v != nil {
		return v, nil
	}

	v, err := f.gate.Recheck(ctx, item.Verified)
	if err != nil {
		f.dropIfPermanent(item, err)
		return nil, err
	}
	item.checked.Store(v)
	return v, nil
}

// dropIfPermanent removes an item from the backlog if err means that it can never be committed.
func (f *Fetcher) dropIfPermanent(item *pendingItem, err error) {
	isPermanent := artifact.IsBadData(err) || errors.Is(err, artifact.ErrPolicy) || errors.Is(err, gate.ErrLost) ||
		errors.Is(err, artifact.ErrCommitRefused)
	if isPermanent && f.pending.get(item.Kind, item.Manifest.Module) == item {
		f.pending.drop(item)
		f.pending.logOf(item).Info("discarded an uncommitted file", "err", err)
	}
}

func (f *Fetcher) openUncommitted(v *gate.Verified) (a Artifact, err error) {
	a = Artifact{Ref: v.Ref, Bytes: v.Small, Outcome: artifact.OutcomeFetched, Uncommitted: true}
	if v.Small != nil {
		return a, nil
	}

	if a.File, err = f.config.Store.Open(v.Ref); err != nil {
		isLost := artifact.IsAbsent(err) || errors.Is(err, artifact.ErrDamaged)
		if item := f.pending.get(v.Kind, v.Manifest.Module); item != nil && isLost {
			// The blob is unusable. Forget it, so that the next request fetches it again.
			f.pending.drop(item)
		}
		return Artifact{}, artifact.NotAbsent(fmt.Errorf("%s %s: %w", v.Manifest.Module, v.Kind, err))
	}
	return a, nil
}

// CommitPending commits the pending artifacts whenever there is a quorum, until ctx is done. An
// artifact that conflicts with a peer's commit raises an alarm and is dropped.
func (f *Fetcher) CommitPending(ctx context.Context) {
	var rounds sync.WaitGroup
	defer rounds.Wait()

	for wait := minCommitDelay; ctx.Err() == nil; {
		var retryTimer <-chan time.Time
		if !f.pending.isEmpty() {
			// Rounds overlap, so that a slow copy delays neither later artifacts nor retries.
			rounds.Go(func() { f.CommitOnce(ctx) })
			retryTimer = time.After(wait)
		}

		select {
		case <-ctx.Done():
		case <-f.pending.wake:
			wait = minCommitDelay
		case <-retryTimer:
			wait = min(2*wait, maxCommitDelay)
		}
	}
}

// CommitOnce tries to commit each pending artifact that no concurrent call has claimed, and stops
// early if there is no quorum. It reports whether the backlog is empty afterwards.
func (f *Fetcher) CommitOnce(ctx context.Context) bool {
	var noQuorum atomic.Bool
	items := f.pending.claim()
	fairshare.Each(len(items), maxBacklogCommits, func(i int) {
		item := items[i]
		defer item.claimed.Store(false)

		if !f.pending.commitSlots.Acquire(ctx) {
			return
		}
		defer f.pending.commitSlots.Release()
		if noQuorum.Load() || ctx.Err() != nil || f.pending.get(item.Kind, item.Manifest.Module) != item {
			return
		}

		ctx, cancel := stall.WithBudget(trace.Background(ctx, "pending"), f.config.Flights.Budget(item.Kind))
		defer cancel()
		if _, err := f.commitItem(ctx, item); errors.Is(err, artifact.ErrNoQuorum) {
			noQuorum.Store(true)
		} else if err != nil {
			f.pending.logOf(item).Info("cannot commit a served file", "err", err)
		}
	})
	return f.pending.isEmpty()
}

// commitItem commits a pending artifact, and removes it from the backlog.
func (f *Fetcher) commitItem(ctx context.Context, item *pendingItem) (fetchResult, error) {
	unlock, err := item.committing.Take(ctx)
	if err != nil {
		return fetchResult{}, err
	}
	defer unlock()

	man, err := f.publishItem(ctx, item)
	if v := item.checked.Load(); v != nil && errors.Is(err, artifact.ErrNoQuorum) && f.config.PassThrough {
		item.noQuorum.Store(true)
		return fetchResult{}, &gate.UncommittedError{Verified: v, Err: err}
	}
	if err != nil {
		f.dropIfPermanent(item, err)
		return fetchResult{}, err
	}

	if item.noQuorum.Load() {
		f.pending.logOf(item).Info("committed a file that was served uncommitted", "first", man.Ref(item.Kind) == item.Ref)
	}
	f.config.Resolver.Published(ctx, man.Module)
	f.pending.drop(item)
	return fetchResult{man: man}, nil
}

// publishItem publishes a pending artifact, unless the rules have come to refuse it.
func (f *Fetcher) publishItem(ctx context.Context, item *pendingItem) (artifact.Manifest, error) {
	current, err := f.catalog.Manifest(ctx, item.Manifest.Module)
	if err != nil || current.Ref(item.Kind) == item.Ref {
		return current, err
	}
	if f.config.Private.IsConfigured(current.Module.Path) {
		return current, fmt.Errorf("the module has become private: %w", artifact.ErrPolicy)
	}
	if err := f.config.Guard.MayStore(ctx, current, item.Kind); err != nil {
		return current, err
	}
	if err := f.config.Frozen(ctx); err != nil { // the commit would fail, but only after the copies
		return current, err
	}

	v, err := f.check(ctx, item)
	if err != nil {
		return current, err
	}
	return f.gate.Publish(ctx, v)
}
