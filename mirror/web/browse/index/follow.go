package index

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
)

// follow applies the catalog's new changes and removals to the index. It reads some fields of the
// state without the lock, which is safe because no other goroutine writes them.
func (x *Index) follow(ctx context.Context, p *throttle) error {
	x.mu.Lock()
	s := x.stateLocked()
	x.mu.Unlock()

	if !x.hasChange(ctx, s.seq-1, s.lastChangeTime) { // the catalog was replaced, so start again
		s = newState(s.privateEpoch)
		x.mu.Lock()
		x.state = s
		x.mu.Unlock()
	}

	if err := x.followRemovals(ctx, s); err != nil {
		return err
	}
	x.retryMissing(ctx, s)

	var readErr error
	for change, err := range x.catalog.Changes(ctx, s.seq) {
		// After an error, keep indexing but stop advancing s.seq. The next run then retries from
		// the failed change, and skips the versions that are already indexed.
		if err != nil {
			readErr = err
		} else {
			x.add(ctx, s, change.Manifest)
		}
		if readErr == nil {
			x.mu.Lock()
			s.seq, s.lastChangeTime = change.Seq+1, change.At
			x.mu.Unlock()
		}

		if err := p.pause(ctx); err != nil {
			return err
		}
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	if !s.synced {
		s.compact()
	}
	s.synced = readErr == nil
	return readErr
}

// followRemovals reloads the set of removed versions if it may have changed. The catalog signals
// this by incrementing a counter, its epoch.
func (x *Index) followRemovals(ctx context.Context, s *state) error {
	epoch := x.catalog.Epoch()
	if s.removed != nil && epoch == s.epoch {
		return nil
	}

	removals, err := x.catalog.Removals(ctx)
	if err != nil {
		return err
	}
	removed := make(map[module.Version]bool, len(removals))
	for _, r := range removals {
		removed[r.Module] = true
	}

	x.mu.Lock()
	defer x.mu.Unlock()

	// Visit the old set too, because a removal may have been undone.
	for _, set := range []map[module.Version]bool{s.removed, removed} {
		for mv := range set {
			v := s.find(mv)
			if v == nil {
				continue
			}
			if wasRemoved := v.gone.Swap(removed[mv]); wasRemoved != removed[mv] {
				v.entry.updateLast()
				v.entry.changes.Add(1)
			}
		}
	}

	for _, e := range s.entries {
		s.pending[e]++ // recheck each module, because its newest served version may have changed
	}
	s.removed, s.epoch = removed, epoch
	return nil
}

func (e *entry) updateLast() {
	var last *version
	for _, v := range e.versions {
		if !v.gone.Load() {
			last = v
		}
	}
	e.last.Store(last)
}

// add indexes the version in a manifest, or updates it if it is already indexed.
func (x *Index) add(ctx context.Context, s *state, man artifact.Manifest) {
	private := x.catalog.IsPrivate(man)
	goMod := shortDigest(man.Mod)

	x.mu.Lock()
	v := s.find(man.Module)
	isNew := v == nil || v.goMod != goMod
	if isNew {
		v = s.addVersion(man.Module, goMod)
	}
	if private {
		v.entry.private.Store(true)
	}

	hasZip := !man.Zip.IsZero()
	hadZip := v.hasZip.Swap(hasZip)
	v.entry.changes.Add(1)
	// Queue the module for reindexing if this version has or had a zip, or if it is new and may
	// supersede the version whose packages are indexed.
	mayOutdateNames := isNew && v.entry.packages.Load() != noPackages
	if hasZip || hadZip || mayOutdateNames {
		s.pending[v.entry]++
	}
	if hasZip && man.Mod.IsZero() {
		s.onlyZip[v] = true
	} else {
		delete(s.onlyZip, v)
	}
	if hasZip && !hadZip && !private {
		v.entry.zips.Add(1)
		s.publicZipBytes += man.Zip.Size
	}
	id := uint32(len(s.versions) - 1)
	x.mu.Unlock()

	if isNew && !man.Mod.IsZero() {
		x.addGoMod(ctx, s, missingGoMod{id: id, ref: man.Mod})
	}
}

// The first maxScanned versions of a module are found by a linear search. Only later ones are in
// state.byName, which keeps that map small.
const maxScanned = 64

// find returns the most recently added index entry for mv, or nil if mv is not indexed.
func (s *state) find(mv module.Version) *version {
	if v := s.byName[mv]; v != nil {
		return v
	}
	e := s.byPath[mv.Path]
	if e == nil {
		return nil
	}

	for _, v := range slices.Backward(e.versions[:min(len(e.versions), maxScanned)]) {
		if v.name == mv.Version {
			return v
		}
	}
	return nil
}

// addVersion adds a version to the index, and also its module if that is new. If the version is
// already indexed with a different go.mod, the old entry is marked as gone. The caller must hold
// Index.mu.
func (s *state) addVersion(mv module.Version, goMod uint64) *version {
	e := s.byPath[mv.Path]
	if e == nil {
		path := strings.Clone(mv.Path)
		unversioned, _, _ := module.SplitPathVersion(path)
		e = &entry{
			id:             len(s.entries),
			path:           path,
			lowerPath:      fold(path),
			unversionedLen: int32(len(unversioned)),
		}
		e.packages.Store(noPackages)
		e.requirers.Store(s.requirers[path])
		s.byPath[path] = e
		s.entries = append(s.entries, e)
	}

	v := &version{entry: e, name: strings.Clone(mv.Version), goMod: goMod}
	v.gone.Store(s.removed[mv])

	old := s.find(mv)
	if len(e.versions) >= maxScanned {
		s.byName[v.module()] = v
	}
	s.versions = append(s.versions, v)
	e.versions = append(e.versions, v)
	e.count.Add(1)

	if old != nil {
		old.replaced.Store(true)
		old.gone.Store(true)
		delete(s.onlyZip, old)
	}
	if !v.gone.Load() {
		e.last.Store(v)
	}
	return v
}

// missingGoMod is a go.mod whose requirements are not in the index yet.
type missingGoMod struct {
	id  uint32 // index in state.versions
	ref artifact.Ref
}

// retryMissing tries once more to index each go.mod that could not be read earlier, for example
// because its manifest reached this node before its blob. addGoMod requeues the files that are
// still missing.
func (x *Index) retryMissing(ctx context.Context, s *state) {
	for range len(s.missingGoMods) {
		x.addGoMod(ctx, s, s.missingGoMods[0])
		x.mu.Lock()
		s.missingGoMods = s.missingGoMods[1:]
		x.mu.Unlock()
	}
}

// addGoMod indexes the requirements of a go.mod. If the file cannot be read yet,
// addGoMod queues it for retryMissing.
func (x *Index) addGoMod(ctx context.Context, s *state, m missingGoMod) {
	data, readErr := x.readGoMod(ctx, m.ref)
	f, parseErr := gomod.Parse(data)

	x.mu.Lock()
	defer x.mu.Unlock()

	v := s.versions[m.id]
	switch {
	case errors.Is(readErr, gomod.ErrTooLarge), errors.Is(parseErr, gomod.ErrTooLarge):
		s.skipped = append(s.skipped, v)
	case readErr != nil:
		s.missingGoMods = append(s.missingGoMods, m)
	case parseErr != nil:
		return // no build can use a malformed file, so its requirements do not count
	case !s.addEdges(m.id, v.entry.private.Load(), f):
		s.skipped = append(s.skipped, v)
	default:
		s.countUses(v, f)
	}
}

func (x *Index) readGoMod(ctx context.Context, ref artifact.Ref) ([]byte, error) {
	if ref.Size > gomod.MaxRead {
		return nil, gomod.ErrTooLarge
	}

	f, err := x.catalog.Open(ctx, ref)
	if errors.Is(err, ErrInBucket) {
		f, err = x.catalog.OpenInBucket(ctx, ref)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()

	data := make([]byte, ref.Size)
	_, err = io.ReadFull(io.NewSectionReader(f, 0, ref.Size), data)
	return data, err
}
