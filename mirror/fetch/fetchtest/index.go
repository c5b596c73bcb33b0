package fetchtest

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
)

// MemIndex is an Index in memory: a catalog of one node. A mirror still uses its catalog after it
// has responded, for example to prefetch. Tests therefore reach the state only through methods.
type MemIndex struct {
	Epoch atomic.Uint64 // of all modules
	Reads atomic.Int64  // versions that were read, as manifests or in listings

	factsEpoch atomic.Uint64 // of all modules

	mu      sync.Mutex // guards the fields below
	state   IndexState
	changes []artifact.Change
	logged  int64             // count of private records, which gives their ids in the own log
	asked   func(what string) // called after an answer was found, before it is returned
}

// IndexState holds the contents and the hooks of a MemIndex.
type IndexState struct {
	Manifests  map[module.Version]artifact.Manifest
	Inlined    map[artifact.Digest][]byte
	Listings   map[string]artifact.Listing
	Responses  map[artifact.ResponseID]artifact.Response
	Facts      map[string]modfacts.Facts
	Batches    int                          // number of commits of responses
	Publishes  int                          // number of published listings
	Publishing func(artifact.Listing) error // may refuse a listing
	First      func(*artifact.Publication)  // simulates another node that publishes first

	publishErr error
}

// NewMemIndex returns an empty catalog.
func NewMemIndex() *MemIndex {
	return &MemIndex{state: IndexState{
		Manifests: map[module.Version]artifact.Manifest{},
		Inlined:   map[artifact.Digest][]byte{},
		Listings:  map[string]artifact.Listing{},
		Responses: map[artifact.ResponseID]artifact.Response{},
		Facts:     map[string]modfacts.Facts{},
	}}
}

// State returns a copy of the state.
func (x *MemIndex) State() IndexState {
	x.mu.Lock()
	defer x.mu.Unlock()

	s := x.state
	s.Manifests, s.Inlined, s.Listings = maps.Clone(s.Manifests), maps.Clone(s.Inlined), maps.Clone(s.Listings)
	s.Responses, s.Facts = maps.Clone(s.Responses), maps.Clone(s.Facts)
	return s
}

// Edit changes the state, without telling the mirror.
func (x *MemIndex) Edit(edit func(*IndexState)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	edit(&x.state)
}

// FailPublish makes CommitVersion fail with err, or work again if err is nil.
func (x *MemIndex) FailPublish(err error) {
	x.Edit(func(s *IndexState) { s.publishErr = err })
}

func (x *MemIndex) meanwhile(what string) {
	x.mu.Lock()
	asked := x.asked
	x.mu.Unlock()
	if asked != nil {
		asked(what)
	}
}

// WhenAsked sets the callback in the field asked.
func (x *MemIndex) WhenAsked(f func(what string)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.asked = f
}

func (x *MemIndex) Manifest(_ context.Context, m module.Version) (artifact.Manifest, error) {
	defer x.meanwhile("manifest")
	x.mu.Lock()
	defer x.mu.Unlock()
	x.Reads.Add(1)
	man, ok := x.state.Manifests[m]
	if !ok {
		return man, fmt.Errorf("manifest of %s: %w", m, fs.ErrNotExist)
	}
	return man, nil
}

func (x *MemIndex) Inline(_ context.Context, d artifact.Digest) ([]byte, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	b, ok := x.state.Inlined[d]
	if !ok {
		return nil, fmt.Errorf("inline %s: %w", d, fs.ErrNotExist)
	}
	return b, nil
}

func (x *MemIndex) ModuleEpoch(string) uint64 { return x.Epoch.Load() }

func (x *MemIndex) Versions(_ context.Context, path string) ([]string, error) {
	versions := x.versions(path)
	x.Reads.Add(int64(len(versions)))
	return versions, nil
}

func (x *MemIndex) versions(path string) []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []string
	for m := range maps.Keys(x.state.Manifests) {
		if m.Path == path {
			out = append(out, m.Version)
		}
	}
	return out
}

// PublicVersions returns the versions with a public record. No operator has adopted any of them.
func (x *MemIndex) PublicVersions(_ context.Context, path string) (map[string]artifact.Ownership, error) {
	x.mu.Lock()
	defer x.mu.Unlock()

	all := map[string]artifact.Ownership{}
	for mv, man := range x.state.Manifests {
		if mv.Path == path && !man.Record.IsOwn() {
			all[mv.Version] = artifact.Undecided
		}
	}
	return all, nil
}

func (x *MemIndex) FirstVersion(_ context.Context, path string) (string, error) {
	x.Reads.Add(1)
	return append(x.versions(path), "")[0], nil
}

func (x *MemIndex) HasLongListing(_ context.Context, path string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.state.Listings[path].Versions) > 0
}

func (x *MemIndex) Held(_ context.Context, path string, skip func(string) bool) ([]string, error) {
	defer x.meanwhile("versions")
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []string
	for m, man := range x.state.Manifests {
		if m.Path == path && man.IsHeld() && (skip == nil || !skip(m.Version)) {
			out = append(out, m.Version)
		}
	}
	x.Reads.Add(int64(len(out)))
	return out, nil
}

func (x *MemIndex) Modules(_ context.Context, prefix, after string, limit int) ([]string, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []string
	for m := range maps.Keys(x.state.Manifests) {
		if strings.HasPrefix(m.Path, prefix) && m.Path > after && !slices.Contains(out, m.Path) {
			out = append(out, m.Path)
		}
	}
	slices.Sort(out)
	return out[:min(limit, len(out))], nil
}

func (x *MemIndex) CommitVersion(_ context.Context, p artifact.Publication) (artifact.Manifest, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.state.publishErr != nil {
		return artifact.Manifest{}, x.state.publishErr
	}
	if x.state.First != nil {
		other := p
		x.state.First(&other)
		if err := x.merge(other); err != nil {
			return artifact.Manifest{}, err
		}
	}
	if err := x.merge(p); err != nil {
		return artifact.Manifest{}, err
	}
	return x.state.Manifests[p.Manifest.Module], nil
}

// Merge adds a publication. It does not call the hooks.
func (x *MemIndex) Merge(p artifact.Publication) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.merge(p)
}

func (x *MemIndex) merge(p artifact.Publication) error {
	if err := p.Manifest.Validate(); err != nil {
		return err
	}
	have, ok := x.state.Manifests[p.Manifest.Module]
	if !ok {
		have = p.Manifest
		if r := &have.Record; r.IsOwn() && r.TreeSize == 0 {
			r.Database, r.ID, r.TreeSize = artifact.OwnLog+"test", x.logged, x.logged+1
			x.logged++
		}
	}
	have, err := have.Merge(p.Manifest)
	if err != nil {
		return err
	}
	x.state.Manifests[p.Manifest.Module] = have
	x.changes = append(x.changes, artifact.Change{Seq: int64(len(x.changes)), At: time.Now(), Manifest: have})
	x.Epoch.Add(1)
	for _, b := range [][]byte{p.Info, p.Mod} {
		if b != nil {
			x.state.Inlined[artifact.DigestOf(b)] = bytes.Clone(b)
		}
	}
	return nil
}

func (x *MemIndex) SeqOf(_ context.Context, m module.Version) (int64, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, c := range slices.Backward(x.changes) {
		if c.Manifest.Module == m {
			return c.Seq, nil
		}
	}
	return 0, fs.ErrNotExist
}

func (x *MemIndex) Change(ctx context.Context, seq int64) (artifact.Change, bool, error) {
	x.mu.Lock()
	c := x.changes[seq]
	x.mu.Unlock()

	latest, err := x.SeqOf(ctx, c.Manifest.Module)
	return c, seq == latest, err
}

func (x *MemIndex) Listing(_ context.Context, path string) (artifact.Listing, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	l, ok := x.state.Listings[path]
	x.Reads.Add(int64(len(l.Versions)))
	if !ok {
		return l, fmt.Errorf("listing of %s: %w", path, fs.ErrNotExist)
	}
	return l, nil
}

func (x *MemIndex) PublishListing(_ context.Context, l artifact.Listing) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.state.Publishing != nil {
		if err := x.state.Publishing(l); err != nil {
			return err
		}
	}

	x.state.Publishes++
	if merged, changed := x.state.Listings[l.Path].Merge(l); changed {
		x.state.Listings[l.Path] = merged
		x.Epoch.Add(1)
	}
	return nil
}

func (x *MemIndex) Response(_ context.Context, id artifact.ResponseID) (artifact.Response, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.state.Responses[id], nil
}

func (x *MemIndex) HasSpareRoom(context.Context, artifact.ResponseID) (bool, error) { return true, nil }

func (x *MemIndex) PublishResponses(_ context.Context, responses []artifact.Response) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(responses) == 0 || x.state.publishErr != nil {
		return x.state.publishErr
	}

	for _, r := range responses {
		x.state.Responses[r.ID] = r
	}
	x.state.Batches++
	return nil
}

func (x *MemIndex) ModuleFacts(_ context.Context, path string, _ ...string) (modfacts.Facts, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	facts := x.state.Facts[path]
	if len(facts.Untagged) == 0 {
		return facts, nil
	}
	return facts.After(modfacts.News{Listed: x.state.Listings[path].Versions}), nil
}

func (x *MemIndex) FactsEpoch(string) uint64 { return x.factsEpoch.Load() }

func (x *MemIndex) PublishFacts(_ context.Context, news ...modfacts.News) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, n := range news {
		old := x.state.Facts[n.Path]
		change := old.ChangeBy(n)
		if change.IsEmpty() {
			continue
		}
		if x.state.publishErr != nil {
			return x.state.publishErr
		}

		x.state.Facts[n.Path] = old.After(change)
		if change.ChangesLists() {
			x.factsEpoch.Add(1)
		}
	}
	return nil
}

// Empty reports whether nothing was published at all.
func (x *MemIndex) Empty() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.state.Manifests) == 0 && len(x.state.Inlined) == 0
}

// Commit publishes the go.mod and the zip of a version, without telling the mirror.
func (x *MemIndex) Commit(t *testing.T, path, version string) {
	t.Helper()
	c := &Checksums{}
	m := module.Version{Path: path, Version: version}
	mod := []byte("module " + path + "\n")
	c.Set(m, "h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=", artifact.ModSum(mod))
	man, err := artifact.NewManifest(m, c.records[m])
	if err != nil {
		t.Fatal(err)
	}
	man.Mod, man.Zip = artifact.RefOf(mod), artifact.RefOf([]byte("zip"))
	if _, err := x.CommitVersion(t.Context(), artifact.Publication{Manifest: man, Mod: mod}); err != nil {
		t.Fatal(err)
	}
}

// MarkPrivate moves the record of a stored version to the private checksum database.
func (x *MemIndex) MarkPrivate(mv module.Version) {
	x.Edit(func(s *IndexState) {
		man := s.Manifests[mv]
		man.Record.Database = artifact.OwnLog + "test"
		s.Manifests[mv] = man
	})
}
