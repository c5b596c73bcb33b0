package git

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// updateSize updates the recorded size of the clone, and evicts other clones if the total is too
// large.
func (r *repo) updateSize() {
	size := sizeOf(r.dir)
	r.mu.Lock()
	r.size = size
	r.mu.Unlock()
	r.clones.shrink(r)
}

// sizeOf returns the approximate total size of the files under a directory.
func sizeOf(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil // git may be deleting files concurrently
		}
		if info, err := d.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}

// makeSpace evicts other clones while the disk is nearly full, and fails if that is not enough.
func (s *Clones) makeSpace(keep *repo) error {
	if s.config.CheckSpace() == nil {
		return nil
	}
	s.shrink(keep)
	return s.config.CheckSpace()
}

// shrink evicts idle clones, except the given one, until the total is within [Config.MaxBytes] and
// the disk has free space. Clones with no repo in memory go first, then the least recently used.
func (s *Clones) shrink(keep *repo) {
	tooMuch := func(total int64) bool { return total > s.config.MaxBytes || s.config.CheckSpace() != nil }
	tried := map[*cloneDir]bool{keep.cloneDir: true}

	for {
		s.mu.Lock()
		total, oldest := s.usage(tried)
		for name, size := range s.unusedSizes {
			if tooMuch(total) && os.RemoveAll(filepath.Join(s.config.Dir, name)) == nil {
				total -= size
				delete(s.unusedSizes, name)
			}
		}
		s.mu.Unlock()

		if oldest == nil || !tooMuch(total) {
			return
		}

		tried[oldest.cloneDir] = true
		if !oldest.hasWork() && oldest.cloneLock.TryAcquire(exclusive) {
			if err := oldest.remove(); err != nil {
				s.config.Log.Warn("a clone cannot be removed", "repository", oldest.name, "err", err)
			}
			oldest.cloneLock.Release(exclusive)
		}
	}
}

// usage returns the total size of all clones, and the repo whose clone was least recently used, if
// any. Clones in the skip set are never chosen. The caller must hold s.mu.
func (s *Clones) usage(skip map[*cloneDir]bool) (total int64, oldest *repo) {
	for _, size := range s.unusedSizes {
		total += size
	}

	lastUser := map[*cloneDir]*repo{} // the most recent user of each clone
	lastUsedAt := map[*cloneDir]time.Time{}
	for _, r := range s.repos {
		r.mu.Lock()
		if lastUser[r.cloneDir] == nil {
			total += r.size
		}
		if usedAt := r.refs.lastUsed(); r.size > 0 && !usedAt.Before(lastUsedAt[r.cloneDir]) {
			lastUser[r.cloneDir], lastUsedAt[r.cloneDir] = r, usedAt
		}
		r.mu.Unlock()
	}

	var oldestUsedAt time.Time
	for d, r := range lastUser {
		if !skip[d] && (oldest == nil || lastUsedAt[d].Before(oldestUsedAt)) {
			oldest, oldestUsedAt = r, lastUsedAt[d]
		}
	}
	return total, oldest
}

// maxRepos limits the idle repositories kept in memory, since clients can request arbitrarily many.
const maxRepos = 1000

// forgetOldest removes the least recently used idle repository from memory if s.repos is full. Its
// clone stays on the disk. The caller holds s.mu.
func (s *Clones) forgetOldest() {
	if len(s.repos) < maxRepos {
		return
	}

	oldest, since := "", time.Time{}
	for key, r := range s.repos {
		if idle, used := r.idleSince(); idle && (oldest == "" || used.Before(since)) {
			oldest, since = key, used
		}
	}
	s.forget(oldest)
}

// idleSince reports whether r can be dropped from memory, and when it was last used. The caller
// must hold clones.mu.
func (r *repo) idleSince() (idle bool, used time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	// The Eraser must keep checking a clone that contains the commit of a removed version. It finds
	// clones through their repos, so the last repo of such a clone must stay in memory.
	neededByEraser := r.hasRemoved && r.sharers <= 1
	return r.users == 0 && len(r.fetching) == 0 && !neededByEraser, r.refs.lastUsed()
}

// forget drops an idle repository from s.repos. The caller holds s.mu.
func (s *Clones) forget(key string) {
	r := s.repos[key]
	if r == nil {
		return
	}

	switch {
	case r.sharers > 1:
		r.sharers--
		delete(s.repos, key)
	case r.cloneLock.TryAcquire(exclusive):
		// The lock is deliberately never released. A concurrent shrink may still hold a pointer to
		// r, and must not delete the directory once a new repo is using it.
		name := filepath.Base(r.dir)
		delete(s.repos, key)
		delete(s.dirs, name)

		r.mu.Lock()
		defer r.mu.Unlock()
		if r.size > 0 {
			s.unusedSizes[name] = r.size
		}
	}
}

func (r *repo) packDir() string { return filepath.Join(r.dir, "objects", "pack") }

// maxPacks is the number of packfiles that triggers a repack. Every fetch adds one, and every git
// process has to open them all.
const maxPacks = 50

// repack merges the clone's git packfiles if there are too many. It does not block readers. The
// caller must hold r.fetching.
func (r *repo) repack(ctx context.Context) {
	entries, _ := os.ReadDir(r.packDir()) // a removed clone has no packs
	packs := slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return filepath.Ext(e.Name()) != ".pack" })
	if len(packs) < maxPacks || r.clones.makeSpace(r) != nil {
		return
	}

	// Waiting for another clone's repack would block this clone's fetches. The next fetch tries again.
	if !r.clones.repacking.TryAcquire() {
		return
	}
	defer r.clones.repacking.Release()

	// Most tags have no ref in the clone, so commits that look unreachable must stay.
	args := []string{"-c", bigFileKey + "=" + bigFileSize, "repack", "-a", "-d", "-n", "-q", "--keep-unreachable"}
	total := sizeOf(r.packDir())
	for _, p := range packs {
		if info, err := p.Info(); err == nil && info.Size() > total/4 { // avoid rewriting large packs
			args = append(args, "--keep-pack="+p.Name())
		}
	}

	// The old packs stay until the new one is complete, so allow twice the size.
	ctx, stop := r.watch(ctx, 2*r.clones.config.MaxClone, nil, func(int64) {})
	defer stop()

	_, err := r.read(ctx, args...)
	if err == nil {
		_, err = r.read(ctx, "pack-refs", "--all")
	}
	if err != nil {
		removeLeftovers(r.dir)
		r.clones.config.Log.Warn("a clone cannot be repacked", "repository", r.name, "err", err)
	}

	r.updateSize()
}

// watch returns a context for a git process that writes to the clone. The context is cancelled if
// the disk fills up, the clone exceeds maxSize bytes, or the process stalls. If no server is
// involved, silence is nil. Each growth of the clone is passed to grown. The caller must call stop.
func (r *repo) watch(ctx context.Context, maxSize int64, silence *silenceLimit,
	grown func(bytes int64)) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	objects := filepath.Join(r.dir, "objects")
	size, changed := sizeOf(objects), time.Now()
	heard := changed
	maxStall := r.clones.config.MaxStall

	var g sync.WaitGroup
	g.Go(func() {
		for task.Sleep(ctx, time.Second) {
			if newSize := sizeOf(objects); newSize != size {
				grown(max(newSize-size, 0))
				size, changed = newSize, time.Now()
				heard = changed
			}
			if silence != nil && (silence.heard.Swap(false) || silence.lifted.Load()) {
				heard = time.Now()
			}

			err := r.clones.makeSpace(r)
			switch {
			case err != nil:
				cancel(err)
			case size > maxSize:
				cancel(fmt.Errorf("%w: the limit is %d MiB", errTooLarge, maxSize>>20))
			case time.Since(changed) > maxStall:
				cancel(fmt.Errorf("%w for %v", errStalled, maxStall))
			case silence != nil && time.Since(heard) > silence.timeout:
				cancel(fmt.Errorf("%w for %v", errStalled, silence.timeout))
			}
		}
	})
	return ctx, func() { cancel(nil); g.Wait() }
}

var (
	errTooLarge = errors.New("the clone is too large")
	errStalled  = errors.New("no progress")
)
