package git

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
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
	"modmirror/mirror/base/task"
)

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

	// listErr is the failure of the last listing, which ended at listErrAt. They are guarded by listing.
	listErr   error
	listErrAt time.Time

	// The remaining fields are guarded by mu.
	currentURL string    // the URL in use: url, or the target of its redirect
	refs       *refs     // nil before the first listing
	listedAt   time.Time // when refs were listed
	usedAt     time.Time // when the repository was last used; determines eviction order

	pushedAt    time.Time // when the mirror was last notified of a push
	notFoundErr error     // the cached "no such repository" error, if any
	notFoundAt  time.Time // when the request that produced notFoundErr started
	// missingSince is when this repository, which used to be readable, first appeared to be
	// missing. It is used to tell a deleted repository from an outage; see missingOrOutage.
	missingSince time.Time
	// noShallow is true if the server does not support shallow fetches.
	noShallow bool
}

// cloneDir is a clone on disk, shared by URLs that differ only in case or a ".git" suffix. If the
// host treats those as different repositories, the clone mixes their objects. That is harmless,
// because each repo has its own refs and serves only commits reachable from them.
type cloneDir struct {
	dir     string
	sharers int // number of repos that share this clone; guarded by clones.mu

	// cloneLock is a read-write lock. It is held in shared mode to read or fetch into the clone,
	// and in exclusive mode to create or delete the clone.
	cloneLock *semaphore.Weighted

	listing       task.Semaphore         // allows one listing of the refs at a time
	firstURL      atomic.Pointer[string] // the spelling of the first successful listing
	otherSpelling task.Semaphore         // lets one request for another spelling wait for listing
	burst         burst
	// moves has the moved tags whose versions were not stored, by ref. It is guarded by listing.
	moves map[string]move
	// deniedLoggedAt is the time of the last warning of logIfDenied. It is guarded by listing.
	deniedLoggedAt time.Time

	fetching   task.Semaphore // allows one fetch at a time; does not block readers
	fetchCount atomic.Int64   // the number of completed fetches, successful or not
	prefetches int            // attempts to prefetch the history; guarded by fetching
	streak     fetchStreak    // guarded by fetching
	// stalls counts the fetches that have stalled since one last succeeded quickly. A higher count
	// gives the next fetch a longer timeout. It is guarded by fetching.
	stalls int

	mu          sync.Mutex    // guards the fields below
	latestRefs  *refs         // the latest refs listed by any repo that shares this clone
	lister      *repo         // the repo that listed latestRefs
	listingTook time.Duration // the duration of that listing
	nextListing time.Time     // no listing may begin before this time
	generation  int           // incremented each time the clone is deleted
	// historyOf is the snapshot of branches and tags whose full history has been fetched into the
	// clone, or nil if there is none.
	historyOf *refs
	// historyFetchedAt is when the last successful fetch of the full history started.
	historyFetchedAt time.Time
	size             int64 // the size on disk, in bytes
	commitCache
	erasure

	cancelPrefetch context.CancelFunc // cancels the history prefetch (prefetch.go); may be nil
}

// The weights with which cloneDir.cloneLock is acquired.
const (
	shared    = 1
	exclusive = 1 << 20
)

// fileName returns the name under which data for a repository URL is stored. Each entry in the
// "private" setting gets a different name for the same URL. Entries have their own credentials, so
// they must not share what they have fetched.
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
			usedAt:     time.Now(),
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

// dirOf returns the cloneDir for a URL, adding it to s.dirs on first use. The caller must hold
// s.mu.
func (s *Clones) dirOf(from *Source, url string) *cloneDir {
	name := from.fileName(strings.TrimSuffix(strings.TrimRight(strings.ToLower(url), "/"), gitSuffix))
	if d := s.dirs[name]; d != nil {
		return d
	}

	d := &cloneDir{
		dir:           filepath.Join(s.config.Dir, name),
		size:          s.unusedSizes[name],
		cloneLock:     semaphore.NewWeighted(exclusive),
		listing:       make(task.Semaphore, 1),
		otherSpelling: make(task.Semaphore, 1),
		moves:         map[string]move{},
		fetching:      make(task.Semaphore, 1),
	}
	delete(s.unusedSizes, name)

	// Older releases derived the directory name from the exact URL. Reuse such a clone by renaming
	// it.
	legacyName := from.fileName(url)
	if size, ok := s.unusedSizes[legacyName]; ok && os.Rename(filepath.Join(s.config.Dir, legacyName), d.dir) == nil {
		d.size = size
		delete(s.unusedSizes, legacyName)
	}

	s.dirs[name] = d
	return d
}

func (r *repo) release() {
	r.clones.mu.Lock()
	defer r.clones.mu.Unlock()
	r.users--
	r.clones.trimCaches()
}

func (r *repo) urlInUse() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.currentURL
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
	if err := r.lockClone(ctx, shared); err != nil {
		return err
	}
	defer r.cloneLock.Release(shared)

	err := r.runTo(ctx, w, call{stdin: stdin}, args...)
	switch {
	case !errors.As(err, new(*runError)):
		return err
	case gitFailed(err):
		return fmt.Errorf("%s: %w: %w: %w", r.name, err, errDamaged, artifact.ErrUnavailable)
	}
	return fmt.Errorf("%s: %w: %w", r.name, err, artifact.ErrUnavailable)
}

// lockClone acquires r.cloneLock with the given weight, which is either shared or exclusive. The
// caller must release the same weight.
func (r *repo) lockClone(ctx context.Context, weight int64) error {
	if err := r.cloneLock.Acquire(ctx, weight); err != nil {
		return fmt.Errorf("%s: the clone is busy: %w: %w", r.name, context.Cause(ctx), artifact.ErrUnavailable)
	}
	return nil
}

// contactHost waits until the host's process limit allows another request. It then calls f with the
// URL, credential and network settings to use.
func (r *repo) contactHost(ctx context.Context, l lane, f func(c call) error) error {
	host := r.origin
	public := r.source.public
	if public != nil {
		host = hostGroup(host)
	}
	leave, err := r.clones.acquireSlot(ctx, host, l)
	if err != nil {
		return err
	}
	defer leave()

	c := call{url: r.urlInUse()}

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
	return r.withBackoff(ctx, c, f)
}

// hasCommit reports whether the clone contains the given commit.
func (r *repo) hasCommit(ctx context.Context, commit string) (bool, error) {
	r.mu.Lock()
	_, ok := r.times[commit]
	r.mu.Unlock()
	if ok {
		return true, nil
	}

	if err := r.lockClone(ctx, shared); err != nil {
		return false, err
	}
	defer r.cloneLock.Release(shared)
	return r.hasCommitLocked(ctx, commit)
}

// hasCommitLocked reports whether the clone contains a commit. If the hash refers to another kind
// of object, the error matches [fs.ErrNotExist]. The caller must hold r.cloneLock.
func (r *repo) hasCommitLocked(ctx context.Context, commit string) (bool, error) {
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
		err = notFound("%s is not a commit", commit)
	}
	return err == nil, err
}

// attributes is the content of each clone's info/attributes file. As in the go command, it prevents
// "git archive" from omitting files or expanding placeholders.
const attributes = "* -export-subst -export-ignore\n"

// create initializes an empty clone, unless the clone already exists. The caller must hold
// r.fetching.
func (r *repo) create(ctx context.Context, refs *refs) error {
	// The attributes file is written last, so if it is intact, the clone is fully initialized.
	if r.checkAttributes() == nil {
		return nil
	}

	if err := r.lockClone(ctx, exclusive); err != nil {
		return err
	}
	defer r.cloneLock.Release(exclusive)
	if err := r.remove(); err != nil { // discard any partly initialized clone
		return err
	}

	// Always specify the hash algorithm, because the default depends on the git version.
	format := "--object-format=sha1"
	if refs.hashLen() == sha256HexLen {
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

// remove deletes the clone. The caller must hold r.cloneLock exclusively.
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
