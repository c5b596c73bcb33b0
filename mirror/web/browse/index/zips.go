package index

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

const (
	// maxRefused limits how many of a module's newest versions are tried to find one that is served.
	maxRefused = 20

	// recheckAfter is the time after which a query checks modules again. The epoch does not change
	// when a hold ends, or when an advisory or a zip arrives.
	recheckAfter = time.Minute

	// A node with a cache reads public zips from its bucket, up to 1/bucketShare of the bytes of all
	// public zips. Beyond that, a query reads only the modules that it names, at most maxNamed.
	bucketShare = 10
	maxNamed    = 3
)

// ErrInBucket is the error of [Catalog.Open] for a blob that is in the bucket but not on this node.
var ErrInBucket = errors.New("only the bucket has the file")

// shelf has the limits and the progress of reading either the private zips or the public ones. Each
// kind has its own job, so public modules neither displace nor delay private ones.
type shelf struct {
	private                  bool
	maxBytes, maxModuleBytes int

	rechecked time.Time // guarded by Index.mu; the start of the last pass with a recheck

	// Only the job uses the other fields.
	bytes      int              // total size of the names
	fromBucket int64            // bytes that were read from the bucket
	saved      map[uint64]saved // the file's rows by zip, during the first pass
	isLoaded   bool
	unsaved    int // a measure of the work that a restart would repeat
}

// UpdateNames starts to read the zips of the modules that have changed. If the reader may see one of
// them, it waits until they are read or ctx ends. text is the reader's query.
func (x *Index) UpdateNames(ctx context.Context, r Reader, text string) {
	x.mu.Lock()
	s := x.stateLocked()
	synced := s.synced
	x.mu.Unlock()

	x.updateShelf(ctx, r, s, &s.privateNames, &x.jobs.privateReader)
	if !synced { // the newest versions are not known yet, and most work would be in vain
		return
	}

	// The first pass can take many minutes. Queries wait only during its beginning.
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

	for range 2 { // a job that is already running may have started too early
		x.mu.Lock()
		due := time.Since(sh.rechecked) > recheckAfter
		pending := s.pendingOn(sh)
		x.mu.Unlock()

		if !slices.ContainsFunc(pending, func(e *entry) bool { return x.isShown(r, e) }) {
			if due {
				ended, cancel := context.WithCancel(ctx)
				cancel()
				_, _ = x.jobs.run(ended, slot, work) // the query does not wait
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

// pendingOn returns the modules of a shelf whose names may be obsolete. The caller holds Index.mu.
func (s *state) pendingOn(sh *shelf) (list []*entry) {
	for e := range s.pending {
		if e.private.Load() == sh.private {
			list = append(list, e)
		}
	}
	return list
}

// markNamed lets the job read a few modules from the bucket that q names. It reports if there are any.
func (x *Index) markNamed(s *state, q query) bool {
	x.mu.Lock()
	defer x.mu.Unlock()

	if len(s.inBucket) == 0 {
		return false
	}

	// Modules that were read already count towards maxNamed. Otherwise each reload would read more.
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

// toRead returns the modules for one pass, the most used first.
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

// readZips brings the names on a shelf up to date. A module stays pending if its zip has not
// arrived on this node.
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

// ifServed returns n, or no names if their version is removed or refused.
func (x *Index) ifServed(ctx context.Context, n *names) *names {
	if n == noNames || n.version.gone.Load() {
		return noNames
	}
	if man, err := x.catalog.Served(ctx, n.version.module()); err == nil && man.Zip.IsZero() {
		return noNames
	}
	return n
}

// noteRead records the result of reading a module. changes is the value of s.pending[e] before the
// read. The caller holds Index.mu.
func (s *state) noteRead(e *entry, changes int, err error) {
	switch {
	case err == nil:
		delete(s.inBucket, e)
	case errors.Is(err, ErrInBucket):
		s.inBucket[e] = s.inBucket[e] && s.pending[e] != changes // a query may have named it meanwhile
	default:
		s.pending[e]++
	}

	if s.pending[e] == changes {
		delete(s.pending, e)
	}
	if len(s.pending) == 0 {
		s.pending = map[*entry]int{} // a map does not shrink
	}
}

// namesOf returns the names in the newest version whose zip clients can download. isNewest is false
// if a refusal hides a newer one.
func (x *Index) namesOf(ctx context.Context, p *pace, s *state, sh *shelf, e *entry) (
	_ *names, isNewest bool, _ error) {
	old := e.names.Load()
	all := x.candidates(s, e)

	for i, v := range all[:min(len(all), maxRefused)] {
		switch man, err := x.catalog.Served(ctx, v.module()); {
		case err != nil:
			return nil, false, err
		case man.Zip.IsZero(): // refused or dropped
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

// openInBucket returns [ErrInBucket] for a public zip that exceeds the share, or cannot be read now.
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
	if err != nil { // the next recheck tries again, and no query waits for it
		return nil, ErrInBucket
	}
	sh.fromBucket += zip.Size
	sh.unsaved += saveAfter
	return f, nil
}
