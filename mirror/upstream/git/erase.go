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

// Eraser deletes the clones that can have the content of a removed version.
//
// After a removal, and after each start, it deletes the clones of the module's repository, and all
// others that have the version's commit. If the repository still has the commit, a later fetch can
// bring it back. So the Eraser watches such a clone, and deletes it again once no branch or tag
// reaches the commit.
type Eraser struct {
	dir      string
	clones   *Clones                   // nil: this process does not use the directory
	handled  map[artifact.Removal]bool // the removals whose clones have been chosen
	toDelete map[string]bool           // the names of the clones to delete
}

// erasure is the state of a clone that an Eraser needs.
type erasure struct {
	erased     time.Time // when it was last erased; refs from before that are outdated
	watched    time.Time // when the last check for removed commits began
	watching   bool      // checkPurge is running
	hasRemoved bool      // checkPurge found a removed commit that the repository still had
	purged     bool      // checkPurge found a removed commit that the repository has dropped
}

// eraseWait is how long an Eraser waits for the readers of a clone. New readers wait meanwhile.
const eraseWait = 2 * time.Second

// NewEraser returns the Eraser of a [Config.Dir]. clones is nil if the directory is not open. Then
// any removal deletes all clones in it.
func NewEraser(dir string, clones *Clones) *Eraser {
	return &Eraser{dir: dir, clones: clones, toDelete: map[string]bool{}}
}

// Erase deletes clones, and returns how many it must delete later. removed lists all removals, not
// only new ones. The caller repeats the call about once a second, from one goroutine.
func (e *Eraser) Erase(ctx context.Context, removed []artifact.Removal) (left int, err error) {
	fresh := slices.DeleteFunc(slices.Clone(removed), func(r artifact.Removal) bool { return e.handled[r] })
	if len(fresh) > 0 {
		if err := e.choose(ctx, fresh); err != nil {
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
		if failed := e.delete(ctx, name); failed != nil {
			err = failed
		} else {
			delete(e.toDelete, name)
		}
	}
	return len(e.toDelete), err
}

// choose adds the clones that concern new removals to e.toDelete.
func (e *Eraser) choose(ctx context.Context, removed []artifact.Removal) error {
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
		if name := entry.Name(); isHex(name) && (e.clones == nil || e.concerns(ctx, name, removed, commits)) {
			e.toDelete[name] = true
		}
	}
	return ctx.Err()
}

// concerns reports whether a clone can have removed content. If in doubt, it reports true.
func (e *Eraser) concerns(ctx context.Context, name string, removed []artifact.Removal, commits []string) bool {
	dir := filepath.Join(e.clones.config.Dir, name)
	b, err := os.ReadFile(filepath.Join(dir, labelFile))
	roots := strings.Split(strings.TrimSpace(string(b)), "\n")
	if err != nil || len(roots) >= maxLabels || len(removalsBelow(removed, roots)) > 0 {
		return true
	}

	reader := &repo{cloneDir: &cloneDir{dir: dir}, clones: e.clones, source: &Source{}}
	held, err := reader.presentCommits(ctx, commits)
	return ctx.Err() == nil && (err != nil || len(held) > 0)
}

// delete deletes a clone, unless a fetch or a long read uses it.
func (e *Eraser) delete(ctx context.Context, name string) error {
	if e.clones == nil {
		return os.RemoveAll(filepath.Join(e.dir, name))
	}

	r, err := e.clones.useOrDelete(name)
	if r == nil {
		return err
	}
	defer r.release()

	r.stopFill()
	if len(r.fetching) > 0 {
		return errors.New("a clone is being fetched")
	}

	ctx, cancel := context.WithTimeout(ctx, eraseWait)
	defer cancel()
	if err := r.hold(ctx, exclusive); err != nil {
		return err
	}
	defer r.clone.Release(exclusive)

	if err := r.remove(); err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.erased = time.Now()
	r.hasRemoved, r.purged = false, false
	return nil
}

// useOrDelete returns a repo that uses the clone with this name, and the caller releases it. If no
// repo uses the clone, useOrDelete deletes it and returns nil.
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

// watch checks each clone with a removed version once per [Config.RefsTTL], and marks the purged
// ones for deletion. The checks run in the background, because they contact the hosts.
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
		v := view{r, cmp.Or(r.refs, &refs{})} // the refs may have been dropped to save memory
		due := r.size > 0 && !r.watching && !r.purged && time.Since(r.watched) >= s.config.RefsTTL
		if due {
			r.watched = time.Now()
		}
		r.mu.Unlock()
		if !due {
			continue
		}

		if own := removalsBelow(removed, r.roots(v.refs)); len(own) > 0 {
			r.mu.Lock()
			r.watching = true
			r.mu.Unlock()
			_ = s.start(func(ctx context.Context) { v.checkPurge(ctx, own) }) // it fails only after Close
		}
	}
}

// checkPurge finds out whether the clone has removed commits, and whether the repository has dropped
// one of them. removed lists the removals of this repository.
func (v view) checkPurge(ctx context.Context, removed []artifact.Removal) {
	ctx, cancel := context.WithTimeout(ctx, maxFillTime)
	defer cancel()

	var commits []string
	for _, removal := range removed {
		commits = append(commits, v.commitsOf(ctx, removal.Module)...)
	}

	purged := false
	held, err := v.repo.presentCommits(ctx, commits)
	if len(held) > 0 {
		purged, err = v.repo.isPurged(ctx, held)
	}
	if err != nil {
		v.repo.clones.config.Log.Debug("a clone cannot be checked for removed commits",
			"repository", v.repo.name, "err", err)
	}

	v.repo.mu.Lock()
	defer v.repo.mu.Unlock()
	v.repo.watching = false
	v.repo.hasRemoved = len(held) > 0
	v.repo.purged = purged
}

// isPurged reports whether the repository may have dropped one of these commits of the clone.
func (r *repo) isPurged(ctx context.Context, commits []string) (bool, error) {
	refs, err := r.cachedRefs(ctx, r.clones.config.RefsTTL)
	if err != nil {
		return artifact.IsAbsent(err) || errors.As(err, new(*Refused)), err // the repository may be deleted
	}

	tips := slices.Collect(maps.Values(refs.commits))
	for _, commit := range commits {
		if slices.Contains(tips, commit) {
			continue
		}
		if r.isShallow() || len(tips) == 0 { // cloning again is cheaper than fetching the history to find out
			return true, nil
		}

		if err := r.ensureHistory(ctx, refs); err != nil {
			return false, err
		}
		if ok, err := (view{r, refs}).reaches(ctx, commit); !ok {
			return err == nil, err
		}
	}
	return false, nil
}

// presentCommits returns the whole hashes of those commits that the clone has.
func (r *repo) presentCommits(ctx context.Context, commits []string) (held []string, err error) {
	if len(commits) == 0 {
		return nil, nil
	}

	c := call{stdin: strings.Join(commits, "\n") + "\n"}
	out, err := r.run(ctx, c, "cat-file", "--batch-check=%(objectname) %(objecttype)")
	for line := range strings.Lines(string(out)) {
		if commit, ok := strings.CutSuffix(line, " commit\n"); ok {
			held = append(held, commit)
		}
	}
	return held, err
}

// labelFile is a file in each clone that lists the canonical roots of its modules. It is needed
// because a clone's name is a hash, and only the host knows where a path leads.
const labelFile = "modmirror-roots"

// maxLabels bounds the lines of that file. A clone that reaches it is erased after any removal.
const maxLabels = 64

// label adds the roots of r to the labelFile. The caller holds r.fetching.
func (r *repo) label(refs *refs) error {
	name := filepath.Join(r.dir, labelFile)
	b, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	size := len(b)
	labels := strings.Split(string(b), "\n")
	for _, root := range r.roots(refs) {
		if len(labels) <= maxLabels && !slices.Contains(labels, root) {
			b = fmt.Appendln(b, root)
		}
	}

	if len(b) == size {
		return nil
	}
	return replaceFile(name, b)
}
