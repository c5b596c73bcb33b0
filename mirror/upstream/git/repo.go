package git

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// errDamaged means that the clone lacks objects or files that it should have.
var errDamaged = errors.New("the clone is damaged")

// repo is a remote repository, identified by its URL and the module path of its root. Its local
// clone starts empty. A commit at the tip of a ref is fetched without history. The first request
// that needs history fetches all branches and tags.
type repo struct {
	*cloneDir
	clones *Clones
	name   string // the module path of the repository root; redacted in logs if private
	subdir string // the subdirectory that contains the modules; see Place.Dir
	url    string // the URL recorded in .info files; contains no secrets
	scheme string // the scheme of url
	origin string // scheme, host and port of url; "" for a file
	source *Source
	users  int // the reference count; guarded by clones.mu

	listing task.Semaphore // ensures that only one request lists the refs at a time

	// The remaining fields are guarded by mu.
	currentURL string    // the URL in use: url, or the target of its redirect
	refs       *refs     // nil before the first listing
	listedAt   time.Time // when refs were listed
	used       time.Time // when the repository was last used; determines eviction order

	pushed   time.Time // when the mirror was last notified of a push
	absence  error     // the cached "no such repository" error, if any
	absentAt time.Time // when the request that produced the absence error started
	// lost is when this repository, which used to be readable, first appeared to be missing. It is
	// used to tell a deleted repository from an outage; see missingUnlessLost.
	lost time.Time
	// noShallow is true if the server does not support shallow fetches.
	noShallow bool
	// noQuick is true if the server does not support the request that quickFetch sends, so "git
	// fetch" must be used.
	noQuick bool
}

// cloneDir is a clone on disk, shared by URLs that differ only in case or a ".git" suffix. If the
// host treats those as different repositories, the clone mixes their objects. That is harmless,
// because each repo has its own refs and serves only commits reachable from them.
type cloneDir struct {
	dir     string
	sharers int // number of repos that share this clone; guarded by clones.mu

	// clone is a read-write lock. Using the clone takes a weight of 1, and deleting it takes the
	// full weight (the exclusive constant).
	clone *semaphore.Weighted

	fetching   task.Semaphore // allows one fetch at a time; does not block readers
	fetchCount atomic.Int64   // the number of completed fetches, successful or not
	fills      int            // attempts to prefetch the history; guarded by fetching
	// stalls counts the fetches that have stalled since one last succeeded quickly. A higher count
	// gives the next fetch a longer timeout. It is guarded by fetching.
	stalls int

	mu         sync.Mutex // guards the fields below
	newest     *refs      // the latest refs listed by any repo that shares this clone
	generation int        // incremented each time the clone is deleted
	// historyOf is the snapshot of branches and tags whose full history has been fetched into the
	// clone, or nil if there is none.
	historyOf *refs
	// fetched is when the last successful fetch of the full history started.
	fetched time.Time
	size    int64 // the size on disk, in bytes
	commitCache
	erasure

	cancelFill context.CancelFunc // cancels the history prefetch (fill.go); may be nil
}

// exclusive is the semaphore weight that locks cloneDir.clone exclusively.
const exclusive = 1 << 20

// fileName returns the name under which data for a repository URL is stored. Each private entry
// gets a different name for the same URL, because each has its own credential.
func (s *Source) fileName(url string) string {
	sum := sha256.Sum256([]byte(s.entry + "\n" + url))
	return hex.EncodeToString(sum[:16])
}

// repo returns the repository at the given location. The caller must call [repo.release].
func (s *Clones) repo(from *Source, p Place) *repo {
	key := from.entry + "\n" + strconv.Itoa(from.serial) + "\n" + p.URL + "\n" + p.Root
	s.mu.Lock()
	defer s.mu.Unlock()

	r := s.repos[key]
	if r == nil {
		s.forgetOldest()
		r = &repo{
			cloneDir:   s.dirOf(from, p.URL),
			clones:     s,
			name:       p.Root,
			subdir:     p.Dir,
			url:        p.URL,
			currentURL: p.URL,
			source:     from,
			listing:    make(task.Semaphore, 1),
			used:       time.Now(),
		}
		if u, err := url.Parse(p.URL); err == nil {
			r.scheme, r.origin = u.Scheme, originOf(u)
		}
		r.sharers++
		s.repos[key] = r
	}

	r.users++
	return r
}

// dirOf returns the clone of a URL. The caller holds s.mu.
func (s *Clones) dirOf(from *Source, url string) *cloneDir {
	name := from.fileName(strings.TrimSuffix(strings.TrimRight(strings.ToLower(url), "/"), gitSuffix))
	if d := s.dirs[name]; d != nil {
		return d
	}

	d := &cloneDir{dir: filepath.Join(s.config.Dir, name), size: s.unusedSizes[name],
		clone: semaphore.NewWeighted(exclusive), fetching: make(task.Semaphore, 1)}
	delete(s.unusedSizes, name)

	// Older releases derived the directory name from the exact URL. Reuse such a clone by renaming
	// it.
	exact := from.fileName(url)
	if size, ok := s.unusedSizes[exact]; ok && os.Rename(filepath.Join(s.config.Dir, exact), d.dir) == nil {
		d.size = size
		delete(s.unusedSizes, exact)
	}

	s.dirs[name] = d
	return d
}

func (r *repo) release() {
	r.clones.mu.Lock()
	defer r.clones.mu.Unlock()
	r.users--
	r.clones.trim()
}

// read is like readTo, but returns the output.
func (r *repo) read(ctx context.Context, args ...string) ([]byte, error) {
	var out bytes.Buffer
	err := r.readTo(ctx, &limitedWriter{w: &out, left: maxOutput}, args...)
	return out.Bytes(), err
}

// readTo runs a git command that reads the clone, and writes its output to w. Callers only ask for
// objects that should be present, so if git fails, the error matches errDamaged.
func (r *repo) readTo(ctx context.Context, w io.Writer, args ...string) error {
	return r.readWithInput(ctx, w, "", args...)
}

// readWithInput is like readTo, but also supplies standard input.
func (r *repo) readWithInput(ctx context.Context, w io.Writer, stdin string, args ...string) error {
	if err := r.hold(ctx, 1); err != nil {
		return err
	}
	defer r.clone.Release(1)

	err := r.runTo(ctx, w, call{stdin: stdin}, args...)
	switch {
	case !errors.As(err, new(*runError)):
		return err
	case gitFailed(err):
		return fmt.Errorf("%s: %w: %w: %w", r.name, err, errDamaged, artifact.ErrUnavailable)
	}
	return fmt.Errorf("%s: %w: %w", r.name, err, artifact.ErrUnavailable)
}

// hold locks the clone: shared if n is 1, or exclusively if n is the exclusive constant. The caller
// must release the same weight.
func (r *repo) hold(ctx context.Context, n int64) error {
	if err := r.clone.Acquire(ctx, n); err != nil {
		return fmt.Errorf("%s: the clone is busy: %w: %w", r.name, context.Cause(ctx), artifact.ErrUnavailable)
	}
	return nil
}

// cachedRefs returns the branches and tags, and lists them again if they are older than maxAge.
func (r *repo) cachedRefs(ctx context.Context, maxAge time.Duration) (*refs, error) {
	refs, _, err := r.refsSince(ctx, time.Now().Add(-maxAge))
	return refs, err
}

// refsSince returns the branches and tags, and when they were listed. It uses the cached listing if
// that is newer than the given time.
func (r *repo) refsSince(ctx context.Context, since time.Time) (*refs, time.Time, error) {
	// Return a zero time if the cache is empty or out of date.
	cached := func() (*refs, time.Time, error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.used = time.Now()
		fresh := func(at time.Time) bool { return at.After(since) && at.After(r.erased) && at.After(r.pushed) }
		switch {
		case r.absence != nil && fresh(r.absentAt):
			return nil, r.absentAt, r.absence
		case r.absence == nil && r.refs != nil && fresh(r.listedAt):
			return r.refs, r.listedAt, nil
		}
		return nil, time.Time{}, nil
	}

	if refs, at, err := cached(); !at.IsZero() {
		return refs, at, err
	}

	// Let one caller list the refs, so that concurrent callers can use its cached result.
	if !r.listing.Acquire(ctx) {
		return nil, time.Time{}, fmt.Errorf("%s: %w: %w", r.name, context.Cause(ctx), artifact.ErrUnavailable)
	}
	defer r.listing.Release()

	if refs, at, err := cached(); !at.IsZero() {
		return refs, at, err
	}

	begin := time.Now()
	out, err := r.askForRefs(ctx)
	if err != nil {
		if artifact.IsAbsent(err) {
			r.mu.Lock()
			r.absence, r.absentAt = err, begin
			r.mu.Unlock()
		}
		return nil, begin, err
	}
	defer out.done()

	r.source.answered.Store(&begin)
	r.mu.Lock()
	last, now := r.refs, r.newest
	movedTo := ""
	if r.currentURL != r.url {
		movedTo = r.currentURL
	}
	r.mu.Unlock()

	// If the refs equal the clone's last listing, possibly made under another spelling of the URL,
	// reuse that listing. It has already been checked for moved tags and saved.
	if now == nil || now.movedTo != movedTo || !maps.Equal(now.commits, out.commits) {
		now = newRefs(out.commits, movedTo)
		r.clones.grown.Add(now.bytes)
		if r.source.public == nil {
			r.reportMoved(last, now)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.refs, r.newest = now, now
	r.listedAt = begin
	r.absence, r.lost = nil, time.Time{}
	return now, begin, nil
}

// askForRefs lists the refs of the remote repository. On success, the caller must call the result's
// done method.
func (r *repo) askForRefs(ctx context.Context) (*refsWriter, error) {
	return retry.Ask(ctx, r.source.host(r.origin), r.url, func(ctx context.Context) (*refsWriter, error) {
		out := &refsWriter{meter: r.clones.inputs.refs.meter(ctx)}
		if err := r.listRefs(ctx, out); err != nil {
			out.done()
			return nil, err
		}
		return out, nil
	}, func(late *refsWriter) { late.done() })
}

// listRefs writes the output of ls-remote to out. After a redirect within the host, it uses the
// new URL until that fails.
func (r *repo) listRefs(ctx context.Context, out *refsWriter) (err error) {
	r.mu.Lock()
	wasRedirected := r.currentURL != r.url // an earlier call followed a redirect
	r.mu.Unlock()

	for range 5 {
		var used acceptance
		err = r.contactHost(ctx, refsLane, func(c call) error {
			used = acceptance{c.url, c.login}
			out.commits = map[string]string{}
			c.memory = maxRefsProcess
			return r.runTo(ctx, out, c, "ls-remote", "-q", "--end-of-options", c.url)
		})
		if err == nil {
			r.source.login.accepted.Store(&used)
		}
		if errors.Is(err, errOutputLimit) {
			return answeredError{fmt.Errorf("%s: its branches and tags exceed the limit of %d MiB, about 250,000; "+
				"delete some: %w", r.name, maxRefsBytes>>20, artifact.ErrUnavailable)}
		}
		if !errors.As(err, new(*runError)) {
			return err
		}

		// If the target of an earlier redirect has failed, begin again at the original URL.
		moved := r.url
		if !wasRedirected {
			if moved, err = r.diagnose(ctx, used.login, err); err != nil {
				return err
			}
		}
		wasRedirected = false

		r.mu.Lock()
		r.currentURL = moved
		r.mu.Unlock()
	}
	return fmt.Errorf("%s: too many redirects: %w", r.name, artifact.ErrUnavailable)
}

// contactHost waits until the host's process limit allows another request. It then calls f with the
// URL, credential and network settings to use.
func (r *repo) contactHost(ctx context.Context, l lane, f func(c call) error) error {
	host, public := r.origin, r.source.public
	if public != nil {
		host = hostGroup(host)
	}
	leave, err := r.clones.acquireSlot(ctx, host, l)
	if err != nil {
		return err
	}
	defer leave()

	r.mu.Lock()
	c := call{url: r.currentURL}
	r.mu.Unlock()

	// Get the credential only now, because a token could expire during the wait.
	if c.login, err = r.source.login.get(ctx); err != nil {
		return err
	}

	if public != nil {
		err = c.route(ctx, public)
	} else {
		err = r.clones.chooseProxy(&c)
	}
	if err != nil {
		failed := fmt.Errorf("the repository of %s: %w: %w", r.name, err, artifact.ErrUnavailable)
		return r.source.markTransport(failed, err)
	}
	return f(c)
}

// has reports whether the clone has a commit.
func (r *repo) has(ctx context.Context, commit string) (bool, error) {
	r.mu.Lock()
	_, ok := r.times[commit]
	r.mu.Unlock()
	if ok {
		return true, nil
	}

	if err := r.hold(ctx, 1); err != nil {
		return false, err
	}
	defer r.clone.Release(1)
	return r.hasLocked(ctx, commit)
}

// hasLocked reports whether the clone contains a commit. If the hash refers to another kind of
// object, the error matches [fs.ErrNotExist]. The caller must hold the r.clone lock.
func (r *repo) hasLocked(ctx context.Context, commit string) (bool, error) {
	if _, err := os.Stat(filepath.Join(r.dir, "objects")); err != nil {
		return false, nil
	}

	kind, err := r.run(ctx, call{}, "cat-file", "-t", commit)
	if errors.As(err, new(*runError)) {
		if gitFailed(err) {
			return false, nil
		}
		err = fmt.Errorf("%s: %w: %w", r.name, err, artifact.ErrUnavailable)
	}
	if err == nil && string(bytes.TrimSpace(kind)) != "commit" {
		err = absent("%s is not a commit", commit)
	}
	return err == nil, err
}

// repair removes the local cause of a failed fetch: stale locks, or a damaged clone. It reports
// whether a retry can help.
func (r *repo) repair(ctx context.Context, err error) bool {
	if err == nil {
		return false
	}

	locked := clean(r.dir)
	if errors.Is(err, errTooLarge) && sizeOf(r.dir) > r.clones.config.MaxClone/2 && r.hold(ctx, exclusive) == nil {
		defer r.clone.Release(exclusive)
		// Data from earlier fetches takes up much of the size limit. Delete the clone so that the
		// next request starts afresh.
		_ = r.remove()
		return false
	}

	if !gitFailed(err) || ctx.Err() != nil {
		return false
	}
	if locked {
		return true
	}

	if !r.isDamaged(ctx) || r.hold(ctx, exclusive) != nil {
		return false
	}
	defer r.clone.Release(exclusive)

	r.clones.config.Log.Warn("a clone cannot be used and is made again", "repository", r.name, "err", err)
	return r.remove() == nil
}

// clean removes the locks and partial packs that a killed or failed git has left in a clone. It
// reports whether there were locks. No fetch may be running.
func clean(dir string) (locked bool) {
	objects := filepath.Join(dir, "objects") + string(filepath.Separator)
	_ = filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || d.IsDir():
		case strings.HasSuffix(name, ".lock"): // git forbids this suffix in ref names
			locked = os.Remove(name) == nil || locked
		case strings.HasPrefix(name, objects) && isLeftover(d.Name()):
			_ = os.Remove(name)
		}
		return nil
	})
	return locked
}

// isLeftover reports whether a file under objects/ is one that git needs only while writing a pack.
func isLeftover(name string) bool {
	return strings.HasPrefix(name, "tmp_") || strings.HasPrefix(name, ".tmp-") || strings.HasSuffix(name, ".keep")
}

// isDamaged reports whether the clone lacks objects that its refs need. It contacts no server.
func (r *repo) isDamaged(ctx context.Context) bool {
	_, err := r.run(ctx, call{}, "fsck", "--connectivity-only", "--no-dangling", "--no-progress")
	return gitFailed(err)
}

// attributes is the content of each clone's info/attributes file. As in the go command, it prevents
// "git archive" from omitting files or expanding placeholders.
const attributes = "* -export-subst -export-ignore\n"

// create makes an empty clone, unless there is one. The caller holds r.fetching.
func (r *repo) create(ctx context.Context, refs *refs) error {
	// The attributes file is written last, so if it is intact, the clone is fully initialized.
	if r.checkAttributes() == nil {
		return nil
	}

	if err := r.hold(ctx, exclusive); err != nil {
		return err
	}
	defer r.clone.Release(exclusive)
	if err := r.remove(); err != nil { // discard any partly initialized clone
		return err
	}

	// Always specify the hash algorithm, because the default depends on the git version.
	format := "--object-format=sha1"
	if refs.digits() == 64 {
		format = "--object-format=sha256"
	}
	if _, err := r.run(ctx, call{}, "init", "--quiet", "--bare", "--template=", format); err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Join(r.dir, "info"), 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.dir, "info", "attributes"), []byte(attributes), 0o600)
}

// remove deletes the clone. The caller must hold the r.clone lock exclusively.
func (r *repo) remove() error {
	r.mu.Lock()
	r.historyOf = nil
	r.size = 0
	r.commitCache = commitCache{}
	r.generation++
	r.mu.Unlock()

	if err := os.RemoveAll(r.dir); err != nil {
		return fmt.Errorf("remove the clone of %s: %w: %w", r.name, err, artifact.ErrUnavailable)
	}
	return nil
}

// retry calls f. If f finds the clone damaged, retry removes the clone and calls f again.
func (r *repo) retry(ctx context.Context, f func() error) error {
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
	if err := r.hold(ctx, exclusive); err != nil {
		return err
	}
	defer r.clone.Release(exclusive)

	r.mu.Lock()
	removed := r.generation != generation
	r.mu.Unlock()
	if removed {
		return nil
	}

	r.clones.config.Log.Warn("a clone is damaged and is made again", "repository", r.name, "err", cause)
	return r.remove()
}
