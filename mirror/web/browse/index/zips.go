package index

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// This file keeps each module's searchable package list (its "names") up to date.
//
// When a catalog change may affect a module, such as a new zip, the module is added to
// state.pending. The next search calls UpdateNames, which starts readZips in the background. For
// each pending module, that job picks the newest version that clients can download, reads its zip,
// and swaps in the new list. Private and public modules have separate jobs and memory limits; each
// of the two groups is called a shelf.
//
// If a node's disk is only a cache, some zips exist only in the bucket. Only a limited share of the
// public ones is downloaded. The rest wait in state.inBucket until a query mentions them by name.

const (
	// maxRefused limits how many of a module's versions we try, newest first, when looking for one
	// that clients are allowed to download.
	maxRefused = 20

	// recheckAfter is the minimum interval between revisits of the modules that have entry.recheck
	// set. Polling is needed because [Catalog.Epoch] does not change when a hold on a version
	// expires, or when an advisory or a zip arrives.
	recheckAfter = time.Minute

	// To index zips that are only in the bucket, a node downloads at most 1/bucketShare of the
	// total size of all public zips. Beyond that, it downloads only modules that a query mentions
	// by name, at most maxNamed per query.
	bucketShare = 10
	maxNamed    = 3
)

// ErrInBucket is the error of [Catalog.Open] for a blob that is in the bucket but not on this node.
var ErrInBucket = errors.New("only the bucket has the file")

// shelf holds the memory limits and indexing progress for either all private or all public modules.
// Each shelf has its own job, so public modules can neither crowd out nor delay private ones.
type shelf struct {
	private                  bool
	maxBytes, maxModuleBytes int

	rechecked time.Time // when the last periodic recheck started; guarded by Index.mu

	// The remaining fields need no lock, because only one indexing goroutine uses them.
	bytes      int   // memory used by the package lists
	fromBucket int64 // total size of the zips downloaded from the bucket for indexing
	// saved holds the package lists loaded from the cache file, keyed by zip digest. It is released
	// once the first indexing run has finished.
	saved    map[uint64]saved
	isLoaded bool
	// unsaved counts the zips indexed since the cache file was last written. A download from the
	// bucket adds saveAfter, so that its result is always saved.
	unsaved int
}

// UpdateNames starts indexing the zips of changed modules in preparation for the query in text. If
// any of these modules is visible to the reader, it waits until indexing finishes or ctx is done.
func (x *Index) UpdateNames(ctx context.Context, r Reader, text string) {
	x.mu.Lock()
	s := x.stateLocked()
	synced := s.synced
	x.mu.Unlock()

	x.updateShelf(ctx, r, s, &s.privateNames, &x.jobs.privateReader)
	if !synced { // we don't know the newest versions yet, so most of the work would be wasted
		return
	}

	// Indexing all public zips for the first time can take many minutes. Subtract the job's age
	// from the deadline, so that queries stop waiting for a job that has already run for long.
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-x.jobs.age(&x.jobs.publicReader)))
		defer cancel()
	}

	x.updateShelf(ctx, r, s, &s.publicNames, &x.jobs.publicReader)
	if x.markNamed(s, parseQuery(text)) {
		x.updateShelf(ctx, r, s, &s.publicNames, &x.jobs.publicReader)
	}
}

func (x *Index) updateShelf(ctx context.Context, r Reader, s *state, sh *shelf, slot **job) {
	work := func(ctx context.Context, p *pace) error { return x.readZips(ctx, p, s, sh) }

	// If we join a job that was already running, it may miss the latest changes. In that case, go
	// around once more.
	for range 2 {
		x.mu.Lock()
		due := time.Since(sh.rechecked) > recheckAfter
		pending := s.pendingOn(sh)
		x.mu.Unlock()

		if !slices.ContainsFunc(pending, func(e *entry) bool { return x.isShown(r, e) }) {
			if due {
				ended, cancel := context.WithCancel(ctx)
				cancel()
				_, _ = x.jobs.run(ended, slot, work) // with a cancelled context, run starts the job without waiting
			}
			return
		}
		if started, err := x.jobs.run(ctx, slot, work); started || err != nil {
			return
		}
	}
}

func (x *Index) isShown(r Reader, e *entry) bool {
	return r.MayRead(e.path) && x.newestFor(r, e) != nil
}

// pendingOn returns the private or the public modules, depending on sh, that need reindexing. The
// caller must hold Index.mu.
func (s *state) pendingOn(sh *shelf) (list []*entry) {
	for e := range s.pending {
		if e.private.Load() == sh.private {
			list = append(list, e)
		}
	}
	return list
}

// markNamed finds modules that the query mentions by name but whose zips are only in the bucket,
// and queues a few of them for download. It reports whether it queued any.
func (x *Index) markNamed(s *state, q query) bool {
	x.mu.Lock()
	defer x.mu.Unlock()

	if len(s.inBucket) == 0 {
		return false
	}

	// Modules that are already indexed count towards maxNamed too. Otherwise every reload of the
	// search page would download more zips.
	var named []*entry
	for _, e := range s.entries {
		if e.zips.Load() > 0 && q.names(e) {
			named = append(named, e)
		}
	}
	slices.SortFunc(named, mostUsedFirst)

	marked := false
	for _, e := range named[:min(len(named), maxNamed)] {
		if _, ok := s.inBucket[e]; ok {
			marked = true
			s.inBucket[e] = true
			s.pending[e]++
		}
	}
	return marked
}

func mostUsedFirst(a, b *entry) int { return cmp.Or(b.publicUses()-a.publicUses(), a.id-b.id) }

// toRead returns the modules that readZips should index next, most popular first.
func (x *Index) toRead(s *state, sh *shelf) []*entry {
	x.mu.Lock()
	list := s.pendingOn(sh)
	if time.Since(sh.rechecked) > recheckAfter {
		sh.rechecked = time.Now()
		for _, e := range s.entries {
			if e.recheck && e.private.Load() == sh.private && s.pending[e] == 0 {
				list = append(list, e)
			}
		}
	}
	x.mu.Unlock()

	slices.SortFunc(list, mostUsedFirst)
	return list
}

// readZips brings the package lists of the modules in sh up to date. A module stays pending if its
// zip has not reached this node yet.
func (x *Index) readZips(ctx context.Context, p *pace, s *state, sh *shelf) error {
	if !sh.private {
		x.load(sh)
		defer x.save(ctx, s, sh)
	}

	for _, e := range x.toRead(s, sh) {
		x.mu.Lock()
		changes := s.pending[e]
		x.mu.Unlock()

		fresh, isNewest, err := x.namesOf(ctx, p, s, sh, e)
		if err != nil {
			fresh = x.ifServed(ctx, e.names.Load())
		}
		old := e.names.Swap(fresh)
		sh.bytes += fresh.size() - old.size()

		x.mu.Lock()
		e.recheck = sh.private || !isNewest || err != nil
		s.noteRead(e, changes, err)
		x.mu.Unlock()

		if err := p.rest(ctx); err != nil {
			return err
		}
	}
	return nil
}

// ifServed returns n, or noNames if the version that it was read from is now removed or refused.
func (x *Index) ifServed(ctx context.Context, n *names) *names {
	if n == noNames || n.version.gone.Load() {
		return noNames
	}
	if man, err := x.catalog.Served(ctx, n.version.module()); err == nil && man.Zip.IsZero() {
		return noNames
	}
	return n
}

// noteRead records the outcome of indexing a module. The changes argument is the value of
// s.pending[e] before indexing began; if that has changed since, the module stays pending. The
// caller must hold Index.mu.
func (s *state) noteRead(e *entry, changes int, err error) {
	switch {
	case err == nil:
		delete(s.inBucket, e)
	case errors.Is(err, ErrInBucket):
		// The zip is still only in the bucket. Forget any request to download it, unless a search
		// may have made that request after this attempt began.
		s.inBucket[e] = s.inBucket[e] && s.pending[e] != changes
	default:
		s.pending[e]++
	}

	if s.pending[e] == changes {
		delete(s.pending, e)
	}
	if len(s.pending) == 0 {
		s.pending = map[*entry]int{} // release the memory, since Go maps never shrink
	}
}

// namesOf returns the package list of the newest version whose zip clients can download. It sets
// isNewest to false if it had to skip a newer version that is refused.
func (x *Index) namesOf(ctx context.Context, p *pace, s *state, sh *shelf, e *entry) (
	_ *names, isNewest bool, _ error) {
	old := e.names.Load()
	all := x.candidates(s, e)

	for i, v := range all[:min(len(all), maxRefused)] {
		switch man, err := x.catalog.Served(ctx, v.module()); {
		case err != nil:
			return nil, false, err
		case man.Zip.IsZero(): // the version is refused or its zip was dropped; try the next one
		case v == old.version && shortDigest(man.Zip) == old.zip:
			return old, i == 0, nil
		default:
			n, err := x.readZip(ctx, p, s, sh, v, man)
			return n, i == 0, err
		}
	}
	return noNames, len(all) == 0, nil
}

func (x *Index) readZip(ctx context.Context, p *pace, s *state, sh *shelf, v *version,
	man artifact.Manifest) (*names, error) {
	n := &names{version: v, zip: shortDigest(man.Zip)}
	limit := min(sh.maxModuleBytes, sh.maxBytes-sh.bytes+v.entry.names.Load().size())
	if row, ok := sh.saved[n.zip]; ok && len(row.Text) <= limit {
		delete(sh.saved, n.zip)
		n.setText(row.Text)
		return n, nil
	}
	if limit < 1<<10 {
		n.cut = true
		return n, nil
	}

	f, err := x.catalog.Open(ctx, man.Zip)
	if errors.Is(err, ErrInBucket) {
		f, err = x.openInBucket(ctx, s, sh, v.entry, man.Zip)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()

	sh.unsaved++
	return n, n.read(ctx, p, man, f, limit)
}

// openInBucket downloads a zip from the bucket. For a public zip, it returns [ErrInBucket] if the
// download would exceed the budget (see bucketShare) or if it fails.
func (x *Index) openInBucket(ctx context.Context, s *state, sh *shelf, e *entry, zip artifact.Ref) (File, error) {
	if sh.private {
		return x.catalog.OpenInBucket(ctx, zip)
	}

	x.mu.Lock()
	allowed := s.inBucket[e] || sh.fromBucket+zip.Size <= s.publicZipBytes/bucketShare
	x.mu.Unlock()
	if !allowed {
		return nil, ErrInBucket
	}

	f, err := x.catalog.OpenInBucket(ctx, zip)
	// Report a failure as ErrInBucket, so that the module does not stay pending and make queries
	// wait. The next periodic recheck tries again.
	if err != nil {
		return nil, ErrInBucket
	}
	sh.fromBucket += zip.Size
	sh.unsaved += saveAfter
	return f, nil
}
