// Package index implements module search and the lookup of a module's dependents.
//
// Each node keeps its own index in memory, and can always rebuild it from the catalog and the
// stored zips. The index holds the path and requirements of every stored version. For each module,
// it holds the packages and synopses of the latest version that clients can download. For private
// modules, it also holds the exported identifiers. [Catalog.Latest] decides which version that is.
//
// The index is updated lazily: each query makes it read the catalog's changes since the previous
// one. It therefore costs nothing at startup or on an idle node. Indexing is throttled while
// clients are downloading.
//
// # Promises
//
//   - No result, count or order depends on a module that the [Reader] may not see. A query does not
//     wait for the zip of such a module.
//   - Results never include a removed version, or the packages and identifiers of a version that
//     the mirror refuses to serve.
//   - Incomplete results are marked as such.
//
// # Memory
//
// 100,000 versions of 10,000 modules, with 20 requirements and 15 packages each, take 44 MB. The
// requirements of public modules, those of private modules, and the exported names each have a
// limit of 64 MiB. The text of public packages has a limit of 24 MiB.
package index

import (
	"context"
	"io"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Catalog is the part of the node's catalog that the index follows.
type Catalog interface {
	// Len returns the number of changes so far.
	Len() int64
	// Changes yields the manifests that changed at or after seq. An error need not end the
	// sequence.
	Changes(ctx context.Context, seq int64) iter.Seq2[artifact.Change, error]
	// TimeAt returns the timestamp of a change. The index uses it to detect that the catalog was
	// replaced: the same seq then has a different timestamp.
	TimeAt(ctx context.Context, seq int64) (time.Time, error)
	// Epoch returns a number that changes whenever the policy, or the set of removed or blocked
	// versions, changes.
	Epoch() uint64
	Removals(ctx context.Context) ([]artifact.Removal, error)
	// IsPrivate reports whether a version belongs to one of the company's own modules.
	IsPrivate(man artifact.Manifest) bool
	// PrivateEpoch returns a number that changes when the results of IsPrivate may change.
	PrivateEpoch() uint64
	// Latest returns the candidate that the go command would select among the stored versions.
	Latest(ctx context.Context, path string, stored, candidates []string) (string, error)
	// RulesEpoch returns a number that changes whenever an allowed version may have become refused.
	RulesEpoch(ctx context.Context) uint64
	// TagsEpoch returns a number that increases whenever a tag of a private module is deleted, or
	// returns. It must not block.
	TagsEpoch(path string) uint64
	// Served returns a version's manifest, or the zero Manifest if the mirror refuses that version.
	Served(ctx context.Context, mv module.Version) (artifact.Manifest, error)
	// Open opens an artifact on this node's disk. The error may be [ErrInBucket].
	Open(ctx context.Context, ref artifact.Ref) (File, error)
	// OpenInBucket downloads and verifies an artifact for which Open returns ErrInBucket.
	OpenInBucket(ctx context.Context, ref artifact.Ref) (File, error)
}

// File is an open artifact.
type File interface {
	io.ReaderAt
	io.Closer
}

// Reader describes the access rights of the user who sent a query.
type Reader interface {
	// MayRead reports whether the reader has access to a module path.
	MayRead(path string) bool
	// Shows reports whether a version of a private module may appear in the reader's results.
	Shows(mv module.Version) bool
	// MayDownload reports whether the reader can get the zip of a version.
	MayDownload(mv module.Version) bool
}

// Index answers searches and queries for dependents on one node. It is safe for concurrent use.
type Index struct {
	catalog   Catalog
	cacheFile string
	jobs      jobs

	mu    sync.Mutex
	state *state // guarded by mu, including its contents; access it through stateLocked
}

// state holds the contents of the index. It is discarded if the catalog is replaced. Its slices are
// append-only, so a query can copy a slice header under the lock and read the elements without it.
type state struct {
	seq            int64     // number of catalog changes indexed so far
	lastChangeTime time.Time // timestamp of the last indexed change
	// epoch is the value of [Catalog.Epoch] when the removed versions were last loaded. If the
	// catalog's value differs, they must be loaded again.
	epoch uint64
	// privateEpoch is the value of [Catalog.PrivateEpoch] when this state was created. If that
	// changes, other modules may now be private, so the whole index is rebuilt.
	privateEpoch uint64
	synced       bool // the last update reached the end of the catalog without an error
	removed      map[module.Version]bool

	byPath  map[string]*entry
	entries []*entry
	// sortedLen is the length of entries at the last sort. If the slice has grown, it needs sorting
	// again.
	sortedLen int
	// byName speeds up lookups in modules with many versions. It omits each module's first
	// maxScanned versions, which are found by a linear search.
	byName   map[module.Version]*version
	versions []*version

	graph
	zipState
}

// zipState is the part of the state that tracks the indexing of zips.
type zipState struct {
	privatePart, publicPart partition

	// pending holds the modules to reindex. Each change to a module increments the module's counter
	// in this map, so that the indexing job can detect a change that happened while it was reading
	// the zip.
	pending map[*entry]int
	// inBucket holds the modules that were not indexed because their zip is in the bucket but not
	// on this node's disk. The value is true if a search has asked for the zip to be downloaded.
	inBucket       map[*entry]bool
	publicZipBytes int64
}

// entry is the index's record of one module.
type entry struct {
	id             int // sequential ID, starting at 0
	path           string
	lowerPath      string // path in lower case
	unversionedLen int32  // length of the path without its major version
	private        atomic.Bool
	last           atomic.Pointer[version] // the version that was stored last; nil if all have been removed
	count          atomic.Int32            // the length of versions
	latestGoMod    atomic.Pointer[latestGoMod]
	packages       atomic.Pointer[packageList]
	requirers      atomic.Pointer[requirers] // the versions that require this module, or nil
	// zips counts the versions of a public module whose zip was stored, as a measure of popularity.
	zips atomic.Int32

	// changes counts the changes of the module's manifests and removals. settledAt is its value when
	// the indexed version was selected. Only the indexing job uses settledAt.
	changes   atomic.Int32
	settledAt int32

	tagsEpoch uint64 // the value of [Catalog.TagsEpoch] when the module was last queued
	// recheck is true if the module must be reindexed periodically. The newest version that clients
	// can download may change without a change in the catalog, for example when it becomes old
	// enough for the policy.
	recheck  bool
	versions []*version
}

// version is a stored version.
type version struct {
	entry    *entry
	name     string
	goMod    uint64 // shortDigest of the go.mod, or 0 if none is stored
	hasZip   atomic.Bool
	replaced atomic.Bool // the version was stored again with a different go.mod
	gone     atomic.Bool // the version was removed or replaced
}

func (v *version) module() module.Version { return module.Version{Path: v.entry.path, Version: v.name} }

// New returns an empty index, which caches the package lists of public modules in the given file.
// The downloads function must return the node's count of module requests; indexing is throttled
// while that count is rising. The caller must call Close.
func New(c Catalog, file string, downloads func() uint64) *Index {
	x := &Index{catalog: c, cacheFile: file, state: newState(c.PrivateEpoch())}
	x.jobs.open(downloads)
	return x
}

// stateLocked returns the state. If the set of private modules has changed, it first replaces the
// state with an empty one, so that no query treats a private module as public.
func (x *Index) stateLocked() *state {
	if epoch := x.catalog.PrivateEpoch(); epoch != x.state.privateEpoch {
		x.state = newState(epoch)
	}
	return x.state
}

func newState(privateEpoch uint64) *state {
	return &state{
		privateEpoch: privateEpoch,
		byPath:       map[string]*entry{},
		byName:       map[module.Version]*version{},
		graph: graph{
			requirers:   map[string]*requirers{},
			requiredIDs: map[string]uint32{},
			votes:       map[*entry]vote{},
			onlyZip:     map[*version]bool{},
		},
		zipState: zipState{
			pending:     map[*entry]int{},
			inBucket:    map[*entry]bool{},
			privatePart: partition{private: true, maxBytes: 64 << 20, maxModuleBytes: 4 << 20},
			publicPart:  partition{maxBytes: 24 << 20, maxModuleBytes: 512 << 10},
		},
	}
}

// Close cancels the background jobs and waits for them to exit.
func (x *Index) Close() { x.jobs.close() }

// Update brings the index up to date with the catalog. If ctx is done first, it returns early and
// the work continues in the background. It reports whether the index includes all changes made
// before the call.
func (x *Index) Update(ctx context.Context) bool {
	seq, epoch := x.catalog.Len(), x.catalog.Epoch()
	// If we join a job that was already running, it may miss the latest changes. In that case, go
	// around once more.
	for range 2 {
		x.mu.Lock()
		s := x.stateLocked()
		lastSeq, lastTime := s.seq-1, s.lastChangeTime
		catalogUnchanged := s.seq == seq && s.epoch == epoch
		current := s.synced && catalogUnchanged && len(s.missingGoMods) == 0
		x.mu.Unlock()

		if current && x.hasChange(ctx, lastSeq, lastTime) {
			return true
		}
		if started, err := x.jobs.run(ctx, &x.jobs.follower, x.follow); started || err != nil {
			return err == nil
		}
	}
	return true
}

// hasChange reports whether the catalog's change number seq still has the given timestamp. If it
// does not, the catalog has been replaced.
func (x *Index) hasChange(ctx context.Context, seq int64, at time.Time) bool {
	if seq < 0 {
		return true
	}
	t, err := x.catalog.TimeAt(ctx, seq)
	return err == nil && t.Equal(at)
}

// byPathLocked returns all modules, sorted by path.
func (s *state) byPathLocked() []*entry {
	if s.sortedLen < len(s.entries) {
		// Sort a copy, because running queries may still be reading the old slice.
		s.entries = slices.Clone(s.entries)
		s.sortedLen = len(s.entries)
		slices.SortFunc(s.entries, func(a, b *entry) int { return strings.Compare(a.path, b.path) })
	}
	return s.entries
}

// shows reports whether v may appear in r's results. The caller must also check [Reader.MayRead].
func shows(r Reader, v *version) bool {
	return v != nil && !v.gone.Load() && (!v.entry.private.Load() || r.Shows(v.module()))
}

// showsAny reports whether r may see a version of e. The caller must also check [Reader.MayRead].
func (x *Index) showsAny(r Reader, e *entry) bool {
	isShown := func(v *version) bool { return shows(r, v) }
	return isShown(e.last.Load()) || slices.ContainsFunc(x.versionsOf(e), isShown)
}

// versionsOf returns the versions of e. The caller must not change them.
func (x *Index) versionsOf(e *entry) []*version {
	x.mu.Lock()
	defer x.mu.Unlock()
	return e.versions
}
