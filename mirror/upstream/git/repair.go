package git

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"modmirror/mirror/artifact"
)

// errDamaged means that the clone lacks objects or files that it should have.
var errDamaged = errors.New("the clone is damaged")

// retryIfDamaged calls f. If f finds the clone damaged, retryIfDamaged removes the clone and calls
// f again.
func (r *repo) retryIfDamaged(ctx context.Context, f func() error) error {
	r.mu.Lock()
	generation := r.generation
	r.mu.Unlock()

	err := f()
	if !errors.Is(err, errDamaged) || ctx.Err() != nil {
		return err
	}

	if err := r.removeDamaged(ctx, generation, err); err != nil {
		return err
	}
	return f()
}

// removeDamaged deletes a damaged clone. The generation argument is the value of r.generation
// before the damage was found. If it has changed, another request has already deleted the clone,
// and removeDamaged does nothing.
func (r *repo) removeDamaged(ctx context.Context, generation int, cause error) error {
	isRemoved := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.generation != generation
	}
	if isRemoved() {
		return nil
	}

	// Readers queue behind a wait for the exclusive lock, with slots of the node. So that wait must
	// not include a fetch.
	defer r.relayProgress(ctx)()
	if !r.fetching.Acquire(ctx) {
		return fmt.Errorf("%s: the clone is busy: %w: %w", r.name, context.Cause(ctx), artifact.ErrUnavailable)
	}
	defer r.fetching.Release()

	if err := r.lockClone(ctx, exclusive); err != nil {
		return err
	}
	defer r.cloneLock.Release(exclusive)

	if isRemoved() {
		return nil
	}

	r.clones.config.Log.Warn("a clone is damaged and will be recreated", "repository", r.name, "err", cause)
	return r.remove()
}

// repair removes the local cause of a failed fetch: stale locks, or a damaged clone. It reports
// whether a retry can help.
func (r *repo) repair(ctx context.Context, err error) bool {
	if err == nil {
		return false
	}

	hadLocks := removeLeftovers(r.dir)
	overgrown := errors.Is(err, errTooLarge) && sizeOf(r.dir) > r.clones.config.MaxClone/2
	if overgrown && r.lockClone(ctx, exclusive) == nil {
		defer r.cloneLock.Release(exclusive)
		// Data from earlier fetches takes up much of the size limit. Delete the clone so that the
		// next request starts afresh.
		_ = r.remove()
		return false
	}

	if !gitFailed(err) || ctx.Err() != nil {
		return false
	}
	if hadLocks {
		return true
	}

	if !r.isDamaged(ctx) || r.lockClone(ctx, exclusive) != nil {
		return false
	}
	defer r.cloneLock.Release(exclusive)

	r.clones.config.Log.Warn("a clone cannot be used and will be recreated", "repository", r.name, "err", err)
	return r.remove() == nil
}

// isDamaged reports whether the clone lacks objects that its refs need. It contacts no server.
func (r *repo) isDamaged(ctx context.Context) bool {
	end, err := r.beginWork(ctx, checking)
	if err != nil {
		return false
	}
	defer end()

	_, err = r.run(ctx, call{}, "fsck", "--connectivity-only", "--no-dangling", "--no-progress")
	return gitFailed(err)
}

// removeLeftovers removes the locks and partial packs that a killed or failed git has left in a
// clone. It reports whether there were locks. It must not be called while a fetch is running.
func removeLeftovers(dir string) (hadLocks bool) {
	objects := filepath.Join(dir, "objects") + string(filepath.Separator)
	_ = filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil
		}

		switch {
		case strings.HasSuffix(name, ".lock"): // git forbids this suffix in ref names
			if os.Remove(name) == nil {
				hadLocks = true
			}
		case strings.HasPrefix(name, objects) && isLeftover(d.Name()):
			_ = os.Remove(name)
		}
		return nil
	})
	return hadLocks
}

// isLeftover reports whether a file under objects/ is one that git needs only while writing a pack.
func isLeftover(name string) bool {
	return strings.HasPrefix(name, "tmp_") || strings.HasPrefix(name, ".tmp-") || strings.HasSuffix(name, ".keep")
}
