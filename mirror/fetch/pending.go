package fetch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

const (
	// maxPending limits how many artifacts may wait for a quorum. Further ones are still served,
	// but are not queued for a commit.
	maxPending      = 1024
	maxPendingBytes = 64 << 20

	// The delay between attempts to commit doubles from the minimum up to the maximum.
	minCommitDelay = time.Second
	maxCommitDelay = 30 * time.Second
)

// pendingQueue holds the verified artifacts that are waiting for a quorum. The list is kept only in
// memory, because anything read back from disk would have to be verified again. After a restart,
// the next request refetches the artifact. Until then no manifest refers to its blob, which may be
// garbage collected.
type pendingQueue struct {
	log  *slog.Logger
	wake task.Signal // makes CommitPending try again now

	mu    sync.Mutex       // guards the fields below
	items []*gate.Verified // oldest first
	bytes int64
}

func newPendingQueue(log *slog.Logger) *pendingQueue {
	return &pendingQueue{log: log, wake: task.NewSignal()}
}

// removePendingFiles removes the files in which earlier releases kept the pending artifacts.
func removePendingFiles(s *store.Store, log *slog.Logger) {
	dir := filepath.Join(s.Dir(), "pending")
	if files, err := os.ReadDir(dir); !errors.Is(err, fs.ErrNotExist) {
		log.Info("removed the uncommitted files of an earlier release; they are fetched again on request",
			"dir", dir, "files", len(files), "err", errors.Join(err, os.RemoveAll(dir)))
	}
}

// cost returns the approximate memory use of v, in bytes.
func cost(v *gate.Verified) int64 { return int64(len(v.Small)+len(v.Manifest.Record.Text)) + 1<<10 }

func (p *pendingQueue) add(v *gate.Verified) {
	mv := v.Manifest.Module
	p.mu.Lock()
	known := p.find(v.Kind, mv) != nil
	full := len(p.items) >= maxPending || p.bytes+cost(v) > maxPendingBytes
	if !known && !full {
		p.items = append(p.items, v)
		p.bytes += cost(v)
	}
	p.mu.Unlock()

	if known {
		return
	}
	if full {
		p.logOf(v).Warn("served uncommitted and not kept: too many files are waiting for a quorum")
		return
	}

	p.wake.Notify()
	p.logOf(v).Info("served uncommitted, and kept until there is a quorum", "digest", v.Ref.Digest)
}

func (p *pendingQueue) logOf(v *gate.Verified) *slog.Logger {
	return p.log.With("module", v.Manifest.Module.Path, "version", v.Manifest.Module.Version, "kind", v.Kind)
}

// find is like get, but the caller must hold p.mu.
func (p *pendingQueue) find(k artifact.Kind, mv module.Version) *gate.Verified {
	for _, v := range p.items {
		if v.Kind == k && v.Manifest.Module == mv {
			return v
		}
	}
	return nil
}

func (p *pendingQueue) get(k artifact.Kind, mv module.Version) *gate.Verified {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.find(k, mv)
}

// errorOf returns a [gate.UncommittedError] if the artifact is in the queue, waiting for a quorum,
// and nil otherwise.
func (p *pendingQueue) errorOf(k artifact.Kind, mv module.Version) error {
	if v := p.get(k, mv); v != nil {
		return &gate.UncommittedError{Verified: v, Err: fmt.Errorf("%s %s: %w", mv, k, artifact.ErrNoQuorum)}
	}
	return nil
}

func (p *pendingQueue) hasBlob(d artifact.Digest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.items, func(v *gate.Verified) bool { return v.Small == nil && v.Ref.Digest == d })
}

func (p *pendingQueue) drop(v *gate.Verified) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.items, v); i >= 0 {
		p.items = slices.Delete(p.items, i, i+1)
		p.bytes -= cost(v)
	}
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
	if u, ok := errors.AsType[*gate.UncommittedError](err); ok {
		if !f.config.PassThrough {
			return u.Err
		}
		f.pending.add(u.Verified)
	}
	return err
}

func (f *Fetcher) openUncommitted(v *gate.Verified) (a Artifact, err error) {
	a = Artifact{Ref: v.Ref, Bytes: v.Small, Outcome: artifact.OutcomeFetched, Uncommitted: true}
	if v.Small != nil {
		return a, nil
	}

	if a.File, err = f.config.Store.Open(v.Ref); err != nil {
		if artifact.IsAbsent(err) || errors.Is(err, artifact.ErrDamaged) {
			// The blob is unusable. Forget it, so that the next request fetches it again.
			f.pending.drop(v)
		}
		return Artifact{}, artifact.NotAbsent(fmt.Errorf("%s %s: %w", v.Manifest.Module, v.Kind, err))
	}
	return a, nil
}

// Pending returns the artifacts that are waiting for a quorum, oldest first.
func (f *Fetcher) Pending() []*gate.Verified {
	f.pending.mu.Lock()
	defer f.pending.mu.Unlock()
	return slices.Clone(f.pending.items)
}

// CommitPending commits the pending artifacts whenever there is a quorum, until ctx is done. An
// artifact that conflicts with a peer's commit raises an alarm and is dropped.
func (f *Fetcher) CommitPending(ctx context.Context) {
	for wait := minCommitDelay; ctx.Err() == nil; {
		var retryTimer <-chan time.Time
		if f.CommitOnce(ctx) {
			wait = minCommitDelay
		} else {
			retryTimer = time.After(wait)
			wait = min(2*wait, maxCommitDelay)
		}

		select {
		case <-ctx.Done():
		case <-f.pending.wake:
		case <-retryTimer:
		}
	}
}

// CommitOnce tries to commit each pending artifact, and stops early if there is no quorum. It
// reports whether every artifact was either committed or dropped after a permanent error.
func (f *Fetcher) CommitOnce(ctx context.Context) bool {
	needsRetry := false
	for _, v := range f.Pending() {
		commitCtx, cancel := context.WithTimeout(ctx, f.config.Flights.Budget(v.Kind))
		man, err := f.gate.Publish(commitCtx, v)
		cancel()
		if err == nil {
			f.pending.logOf(v).Info("committed a file that was served uncommitted", "first", man.Ref(v.Kind) == v.Ref)
			f.config.Resolver.UpdateLists(ctx, v.Manifest.Module.Path)
		}

		isPermanent := artifact.IsRefusal(err) || errors.Is(err, artifact.ErrPolicy) || errors.Is(err, gate.ErrLost)
		if err == nil || isPermanent {
			f.pending.drop(v)
			continue
		}

		needsRetry = true
		if errors.Is(err, artifact.ErrNoQuorum) || ctx.Err() != nil {
			break
		}
		f.pending.logOf(v).Info("cannot commit a served file yet", "err", err)
	}
	return !needsRetry
}
