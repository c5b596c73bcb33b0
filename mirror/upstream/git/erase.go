package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
)

// Eraser deletes clones that may contain a version that an operator has removed.
//
// After a removal, and at startup, it deletes the clones of the module's repository, and any other
// clone that contains the version's commit. If the commit still exists in the remote repository, a
// later fetch can bring it back. The Eraser therefore watches such a clone, and deletes it again
// once the commit is no longer reachable from any branch or tag.
type Eraser struct {
	dir      string
	clones   *Clones                   // nil if this process has not opened the directory
	handled  map[artifact.Removal]bool // removals for which the affected clones are already known
	toDelete map[string]bool           // the names of the clones to delete
}

// erasure is the per-clone state of an [Eraser].
type erasure struct {
	// watchedAt is when the clone was last due to be checked for the commits of removed versions.
	watchedAt time.Time
	// watching is true while checkPurge is performing that check.
	watching bool
	// hasRemoved is true if the last check found the commit of a removed version in the clone.
	hasRemoved bool
	// purged is true if the commit of a removed version may be gone from the remote repository. The
	// clone must then be deleted.
	purged bool
}

// eraseWait is how long an Eraser waits for a clone's readers to finish. New readers are blocked
// during that time.
const eraseWait = 2 * time.Second

// NewEraser returns an Eraser for a [Config.Dir]. Pass nil for clones if the directory has not been
// opened; any removal then deletes every clone in it.
func NewEraser(dir string, clones *Clones) *Eraser {
	return &Eraser{dir: dir, clones: clones, toDelete: map[string]bool{}}
}

// Erase deletes the affected clones and returns how many are still waiting to be deleted. It must
// be given all removals, not just new ones. Call it about once a second, from a single goroutine.
func (e *Eraser) Erase(ctx context.Context, removed []artifact.Removal) (left int, err error) {
	fresh := slices.DeleteFunc(slices.Clone(removed), func(r artifact.Removal) bool { return e.handled[r] })
	if len(fresh) > 0 {
		if err := e.markAffected(ctx, fresh); err != nil {
			// More clones may be affected, so the count must not be zero.
			return len(e.toDelete) + 1, err
		}
		e.handled = map[artifact.Removal]bool{}
		for _, r := range removed {
			e.handled[r] = true
		}
	}

	if e.clones != nil && len(removed) > 0 {
		e.watch(removed)
	}

	for name := range e.toDelete {
		if deleteErr := e.delete(ctx, name); deleteErr != nil {
			err = deleteErr
		} else {
			delete(e.toDelete, name)
		}
	}
	return len(e.toDelete), err
}

// markAffected adds the clones affected by new removals to e.toDelete.
func (e *Eraser) markAffected(ctx context.Context, removed []artifact.Removal) error {
	entries, err := os.ReadDir(e.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list the clones: %w", err)
	}

	var commits []string
	for _, r := range removed {
		if e.clones != nil {
			commits = append(commits, e.clones.knownCommit(ctx, r.Module))
		}
	}
	commits = slices.DeleteFunc(commits, func(commit string) bool { return commit == "" })

	for _, entry := range entries {
		if name := entry.Name(); isHex(name) && (e.clones == nil || e.isAffected(ctx, name, removed, commits)) {
			e.toDelete[name] = true
		}
	}
	return ctx.Err()
}

// isAffected reports whether a clone may contain removed content. If in doubt, it returns true.
func (e *Eraser) isAffected(ctx context.Context, name string, removed []artifact.Removal, commits []string) bool {
	dir := filepath.Join(e.clones.config.Dir, name)
	b, err := os.ReadFile(filepath.Join(dir, rootsFile))
	roots := strings.Split(strings.TrimSpace(string(b)), "\n")
	if err != nil || len(roots) >= maxRoots || len(removalsBelow(removed, roots)) > 0 {
		return true
	}

	// The clone may have no repo in memory. Build a minimal one, just to run git in the directory.
	reader := &repo{cloneDir: &cloneDir{dir: dir}, remote: newRemote(&Source{clones: e.clones}, Place{})}
	present, err := reader.presentCommits(ctx, commits)
	return ctx.Err() == nil && (err != nil || len(present) > 0)
}

// delete deletes the named clone. It fails if the clone is being fetched, or if its readers do not
// finish within eraseWait.
func (e *Eraser) delete(ctx context.Context, name string) error {
	if e.clones == nil {
		return os.RemoveAll(filepath.Join(e.dir, name))
	}

	r, err := e.clones.useOrDelete(name)
	if r == nil {
		return err
	}
	defer r.release()

	r.stopPrefetch()
	if len(r.fetching) > 0 {
		return errors.New("a clone is being fetched")
	}

	ctx, cancel := context.WithTimeout(ctx, eraseWait)
	defer cancel()
	if err := r.lockClone(ctx, exclusive); err != nil {
		return err
	}
	defer r.cloneLock.Release(exclusive)

	if err := r.remove(); err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.listings.expireAll()
	r.hasRemoved, r.purged = false, false
	return nil
}

// useOrDelete looks for an in-memory repo that is backed by the named clone directory. If it finds
// one, it marks the repo as in use and returns it; the caller must release it. Otherwise it deletes
// the directory and returns nil.
func (s *Clones) useOrDelete(name string) (*repo, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.repos {
		if r.cloneDir == s.dirs[name] {
			r.users++
			return r, nil
		}
	}

	if err := os.RemoveAll(filepath.Join(s.config.Dir, name)); err != nil {
		return nil, err
	}
	delete(s.unusedSizes, name)
	return nil, nil
}

// watch marks a clone for deletion if it contains the commit of a removed version, and the remote
// repository no longer does. Each clone is checked once per [Config.RefsTTL], in the background
// because the check needs the network.
func (e *Eraser) watch(removed []artifact.Removal) {
	s := e.clones
	s.mu.Lock()
	repos := slices.Collect(maps.Values(s.repos))
	s.mu.Unlock()

	for _, r := range repos {
		r.mu.Lock()
		if r.purged {
			e.toDelete[filepath.Base(r.dir)] = true
		}
		last, _ := r.refs.last()
		v := view{repo: r, refs: cmp.Or(last, &refs{})} // the refs may have been dropped to save memory
		due := r.size > 0 && !r.watching && !r.purged && time.Since(r.watchedAt) >= s.config.RefsTTL
		if due {
			r.watchedAt = time.Now()
		}
		r.mu.Unlock()
		if !due {
			continue
		}

		if relevant := removalsBelow(removed, r.roots(v.refs)); len(relevant) > 0 {
			r.mu.Lock()
			r.watching = true
			r.mu.Unlock()
			_ = s.start(func(ctx context.Context) { v.checkPurge(ctx, relevant) }) // fails only during shutdown
		}
	}
}

// checkPurge records whether the clone contains commits of the given removed versions, and whether
// the remote repository has since dropped any of them.
func (v view) checkPurge(ctx context.Context, removed []artifact.Removal) {
	ctx, cancel := context.WithTimeout(ctx, maxPrefetchTime)
	defer cancel()

	var commits []string
	for _, removal := range removed {
		commits = append(commits, v.commitsOf(ctx, removal.Module)...)
	}

	purged := false
	present, err := v.repo.presentCommits(ctx, commits)
	if len(present) > 0 {
		purged, err = v.repo.isPurged(ctx, present)
	}
	if err != nil {
		v.repo.clones.config.Log.Debug("a clone cannot be checked for removed commits",
			"repository", v.repo.name, "err", err)
	}

	v.repo.mu.Lock()
	defer v.repo.mu.Unlock()
	v.repo.watching = false
	v.repo.hasRemoved = len(present) > 0
	v.repo.purged = purged
}

// isPurged reports whether any of the commits may no longer be reachable in the remote repository.
func (r *repo) isPurged(ctx context.Context, commits []string) (bool, error) {
	refs, _, err := r.refs.since(ctx, time.Now().Add(-r.clones.config.RefsTTL))
	if err != nil {
		// Either of these errors may mean that the whole repository was deleted.
		return artifact.IsAbsent(err) || errors.As(err, new(*Refused)), err
	}

	tips := slices.Collect(maps.Values(refs.commits))
	for _, commit := range commits {
		if slices.Contains(tips, commit) {
			continue
		}
		// Assume that the commit is gone. Recreating the clone is cheaper than fetching the history
		// to find out.
		if r.isShallow() || len(tips) == 0 {
			return true, nil
		}

		if err := r.ensureHistory(ctx, refs); err != nil {
			return false, err
		}
		if ok, err := (view{repo: r, refs: refs}).reaches(ctx, commit); !ok {
			return err == nil, err
		}
	}
	return false, nil
}

// presentCommits returns the full hashes of the given commits, omitting those that are not in the
// clone.
func (r *repo) presentCommits(ctx context.Context, commits []string) (present []string, err error) {
	if len(commits) == 0 {
		return nil, nil
	}

	c := call{stdin: strings.Join(commits, "\n") + "\n"}
	out, err := r.run(ctx, c, "cat-file", "--batch-check=%(objectname) %(objecttype)")
	for line := range strings.Lines(string(out)) {
		if commit, ok := strings.CutSuffix(line, " commit\n"); ok {
			present = append(present, commit)
		}
	}
	return present, err
}

// rootsFile is a file in each clone that lists the root module paths for which it was used. It lets
// the Eraser find a module's clones: their directory names are hashes, and mapping a module path to
// a URL may require asking the host.
const rootsFile = "modmirror-roots"

// maxRoots limits the number of module paths in a clone's [rootsFile]. A clone that has reached the
// limit may contain modules that the file does not list, so it is erased whenever any version is
// removed.
const maxRoots = 64

// saveRoots adds the repository's root module paths to rootsFile. The caller must hold r.fetching.
func (r *repo) saveRoots(refs *refs) error {
	name := filepath.Join(r.dir, rootsFile)
	b, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	size := len(b)
	savedRoots := strings.Split(string(b), "\n")
	for _, root := range r.roots(refs) {
		if len(savedRoots) <= maxRoots && !slices.Contains(savedRoots, root) {
			b = fmt.Appendln(b, root)
		}
	}

	if len(b) == size {
		return nil
	}
	return replaceFile(name, b)
}
