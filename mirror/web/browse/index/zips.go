package index

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// This file keeps each module's searchable package list up to date.
//
// When a catalog change may affect a module, such as a new zip, the module is added to
// state.pending. The next search calls UpdateNames, which starts readZips in the background. For
// each pending module, that job picks the newest version that clients can download, reads its zip,
// and swaps in the new list. Private and public modules have separate jobs and memory limits; each
// of the two groups is called a partition.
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

// ErrInBucket is returned by [Catalog.Open] for a blob that is in the bucket but not on this node.
var ErrInBucket = errors.New("only the bucket has the file")

// partition holds the memory limits and indexing progress for either all private or all public
// modules. Each has its own job, so public modules can neither crowd out nor delay private ones.
type partition struct {
	private                  bool
	maxBytes, maxModuleBytes int

	lastRecheck time.Time // when the last periodic recheck started; guarded by Index.mu

	// The remaining fields need no lock, because only one indexing goroutine uses them.
	bytes           int   // memory used by the package lists
	downloadedBytes int64 // total size of the zips downloaded from the bucket for indexing
	// cacheRows holds the package lists loaded from the cache file, keyed by zip digest. It is
	// released once the first indexing run has finished.
	cacheRows map[uint64]cacheRow
	isLoaded  bool
	// unsavedZips counts the zips indexed since the cache file was last written. The file is
	// rewritten once the count reaches saveAfter. A download from the bucket is expensive to
	// repeat, so it counts as saveAfter zips.
	unsavedZips int
}

// UpdateNames starts indexing the zips of changed modules in preparation for the query in text. If
// any of these modules is visible to the reader, it waits until indexing finishes or ctx is done.
func (x *Index) UpdateNames(ctx context.Context, r Reader, text string) {
	x.mu.Lock()
	s := x.stateLocked()
	synced := s.synced
	x.queueRetagged(s)
	x.mu.Unlock()

	x.updatePartition(ctx, r, s, &s.privatePart, &x.jobs.privateIndexer)
	// Until the whole catalog is indexed, the newest version of each module is unknown. Skip the
	// public zips for now, because most would have to be read again for a newer version.
	if !synced {
		return
	}

	// Indexing all public zips for the first time can take many minutes. Subtract the job's age
	// from the deadline, so that queries stop waiting for a job that has been running for a long
	// time.
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-x.jobs.age(&x.jobs.publicIndexer)))
		defer cancel()
	}

	x.updatePartition(ctx, r, s, &s.publicPart, &x.jobs.publicIndexer)
	if x.requestDownloads(s, parseQuery(text)) {
		x.updatePartition(ctx, r, s, &s.publicPart, &x.jobs.publicIndexer)
	}
}

// updatePartition runs the indexing job of part, and waits for it, if a module that r may see needs
// reindexing. Otherwise it does not wait, and starts the job only if it is time to check whether
// clients can now download other versions (see [recheckAfter]).
func (x *Index) updatePartition(ctx context.Context, r Reader, s *state, part *partition, slot **job) {
	work := func(ctx context.Context, p *throttle) error { return x.readZips(ctx, p, s, part) }

	// If we join a job that was already running, it may miss the latest changes. In that case, go
	// around once more.
	for range 2 {
		x.mu.Lock()
		due := time.Since(part.lastRecheck) > recheckAfter
		pending := s.pendingIn(part)
		x.mu.Unlock()

		if !slices.ContainsFunc(pending, func(e *entry) bool { return x.isModuleVisible(r, e) }) {
			if due {
				cancelled, cancel := context.WithCancel(ctx)
				cancel()
				// With a cancelled context, run starts the job without waiting.
				_, _ = x.jobs.run(cancelled, slot, work)
			}
			return
		}
		if started, err := x.jobs.run(ctx, slot, work); started || err != nil {
			return
		}
	}
}

func (x *Index) isModuleVisible(r Reader, e *entry) bool {
	return r.MayRead(e.path) && x.showsAny(r, e)
}

// pendingIn returns the modules of part that need reindexing. The caller must hold Index.mu.
func (s *state) pendingIn(part *partition) (list []*entry) {
	for e := range s.pending {
		if e.private.Load() == part.private {
			list = append(list, e)
		}
	}
	return list
}

// requestDownloads finds modules that the query mentions by name but whose zips are only in the
// bucket, and queues a few of them for download. It reports whether it queued any.
func (x *Index) requestDownloads(s *state, q query) bool {
	x.mu.Lock()
	defer x.mu.Unlock()

	if len(s.inBucket) == 0 {
		return false
	}

	// Pick the maxNamed most popular of the mentioned modules, including those already indexed. If
	// indexed modules were skipped, each repetition of a query would download further zips.
	var named []*entry
	for _, e := range s.entries {
		if e.zips.Load() > 0 && q.mentions(e) {
			named = append(named, e)
		}
	}
	slices.SortFunc(named, mostUsedFirst)

	marked := false
	for _, e := range named[:min(len(named), maxNamed)] {
		if _, ok := s.inBucket[e]; ok {
			marked = true
			s.inBucket[e] = true // lets openInBucket exceed the download budget
			s.pending[e]++
		}
	}
	return marked
}

func mostUsedFirst(a, b *entry) int { return cmp.Or(b.publicUses()-a.publicUses(), a.id-b.id) }

// modulesToIndex returns the modules that readZips should index next, most popular first. If
// [recheckAfter] has elapsed, it includes the modules that have entry.recheck set, and resets
// part.lastRecheck.
func (x *Index) modulesToIndex(s *state, part *partition) []*entry {
	x.mu.Lock()
	list := s.pendingIn(part)
	if time.Since(part.lastRecheck) > recheckAfter {
		part.lastRecheck = time.Now()
		for _, e := range s.entries {
			if e.recheck && e.private.Load() == part.private && s.pending[e] == 0 {
				list = append(list, e)
			}
		}
	}
	x.mu.Unlock()

	slices.SortFunc(list, mostUsedFirst)
	return list
}

// readZips brings the package lists of the modules in part up to date. A module stays pending if
// its zip has not reached this node yet.
func (x *Index) readZips(ctx context.Context, p *throttle, s *state, part *partition) error {
	if !part.private {
		x.loadCache(part)
		defer x.saveCache(ctx, s, part)
	}

	for _, e := range x.modulesToIndex(s, part) {
		x.mu.Lock()
		changes := s.pending[e]
		x.mu.Unlock()

		fresh, isNewest, err := x.newestPackages(ctx, p, s, part, e)
		if err != nil {
			fresh = x.keepIfServed(ctx, e.packages.Load())
		}
		old := e.packages.Swap(fresh)
		part.bytes += fresh.size() - old.size()

		x.mu.Lock()
		e.recheck = part.private || !isNewest || err != nil
		s.recordOutcome(e, changes, err)
		x.mu.Unlock()

		if err := p.pause(ctx); err != nil {
			return err
		}
	}
	return nil
}

// keepIfServed returns n, or noPackages if the version that it was read from is now removed or
// refused.
func (x *Index) keepIfServed(ctx context.Context, n *packageList) *packageList {
	if n == noPackages || n.version.gone.Load() {
		return noPackages
	}
	if man, err := x.catalog.Served(ctx, n.version.module()); err == nil && man.Zip.IsZero() {
		return noPackages
	}
	return n
}

// recordOutcome updates s.pending and s.inBucket after an attempt to index a module. The changes
// argument is the value of s.pending[e] before the attempt; if the counter has advanced since, the
// module stays pending. The caller must hold Index.mu.
func (s *state) recordOutcome(e *entry, changes int, err error) {
	switch {
	case err == nil:
		delete(s.inBucket, e)
	case errors.Is(err, ErrInBucket):
		// The zip is still only in the bucket. Forget any request to download it, unless a search
		// may have made that request after this attempt began.
		s.inBucket[e] = s.inBucket[e] && s.pending[e] != changes
	default:
		s.pending[e]++ // keep the module pending, so that it is retried
	}

	if s.pending[e] == changes {
		delete(s.pending, e)
	}
	if len(s.pending) == 0 {
		s.pending = map[*entry]int{} // release the memory, since Go maps never shrink
	}
}

// newestPackages returns the package list of the latest version whose zip clients can download. It
// sets isNewest to false if it had to skip a newer version.
func (x *Index) newestPackages(ctx context.Context, p *throttle, s *state, part *partition, e *entry) (
	_ *packageList, isNewest bool, _ error) {
	// Each change of the rules queues all modules. It can only displace the highest version of a public
	// one by refusing it, which is ten times cheaper to check.
	old, changes := e.packages.Load(), e.changes.Load()
	if old != noPackages && !part.private && !e.recheck && e.settledAt == changes {
		if man, err := x.catalog.Served(ctx, old.version.module()); err == nil && shortDigest(man.Zip) == old.zip {
			return old, true, nil
		}
	}
	e.settledAt = changes

	var skipped []*version
	isCandidate := func(v *version) bool { return v.hasZip.Load() && !slices.Contains(skipped, v) }

	for len(skipped) < maxRefused {
		v, isHighest, err := x.latestAmong(ctx, e, isCandidate)
		if err != nil {
			return nil, false, err
		}
		if v == nil {
			break
		}

		man, err := x.catalog.Served(ctx, v.module())
		if err != nil {
			return nil, false, err
		}
		if man.Zip.IsZero() { // the version is refused, or its zip was dropped
			skipped = append(skipped, v)
			continue
		}

		isNewest = isHighest && len(skipped) == 0
		if v == old.version && shortDigest(man.Zip) == old.zip {
			return old, isNewest, nil
		}
		list, err := x.readZip(ctx, p, s, part, v, man)
		return list, isNewest, err
	}
	return noPackages, len(skipped) == 0, nil
}

// readZip returns the package list of v, from the cache file if possible and otherwise from the
// zip.
func (x *Index) readZip(ctx context.Context, p *throttle, s *state, part *partition, v *version,
	man artifact.Manifest) (*packageList, error) {
	list := &packageList{version: v, zip: shortDigest(man.Zip)}
	oldSize := v.entry.packages.Load().size() // freed when the new list replaces the old one
	limit := min(part.maxModuleBytes, part.maxBytes-part.bytes+oldSize)
	if row, ok := part.cacheRows[list.zip]; ok && len(row.Text) <= limit {
		delete(part.cacheRows, list.zip)
		list.setText(row.Text)
		return list, nil
	}
	if limit < 1<<10 { // too little memory is left to make reading the zip worthwhile
		list.truncated = true
		return list, nil
	}

	f, err := x.catalog.Open(ctx, man.Zip)
	if errors.Is(err, ErrInBucket) {
		f, err = x.openInBucket(ctx, s, part, v.entry, man.Zip)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()

	part.unsavedZips++
	return list, list.read(ctx, p, man, f, limit)
}

// openInBucket downloads a zip from the bucket. For a public zip, it returns [ErrInBucket] if the
// download would exceed the budget (see bucketShare) or if it fails.
func (x *Index) openInBucket(ctx context.Context, s *state, part *partition, e *entry, zip artifact.Ref) (File, error) {
	if part.private {
		return x.catalog.OpenInBucket(ctx, zip)
	}

	x.mu.Lock()
	allowed := s.inBucket[e] || part.downloadedBytes+zip.Size <= s.publicZipBytes/bucketShare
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
	part.downloadedBytes += zip.Size
	part.unsavedZips += saveAfter
	return f, nil
}
