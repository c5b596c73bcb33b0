package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

// An unreferenced blob stays for a day, then for TrashKeep in the trash. Referenced blobs stay.
func TestCollect(t *testing.T) {
	s := newSite(t)
	named := []artifact.Ref{s.add("one"), s.add("two"), s.add("three")}
	s.catalog.publish(named...)
	ref := s.add("left over")
	was := Amount{1, ref.Size}
	for _, tt := range []struct {
		after time.Duration
		want  Garbage
	}{
		{0, Garbage{Leftovers: was}},
		{Leftover - time.Hour, Garbage{Leftovers: was, Oldest: 23 * 3600}},
		{time.Hour, Garbage{Collected: was, Trash: was}},
		{0, Garbage{Trash: was}},
		{trashKeep - time.Hour, Garbage{Trash: was}},
		{time.Hour, Garbage{Removed: was}},
		{0, Garbage{}},
	} {
		tt.want.Blobs = 3 + tt.want.Leftovers.Blobs + tt.want.Collected.Blobs
		got := s.collect(tt.after)
		got.Time = time.Time{}
		if got != tt.want {
			t.Errorf("after %v more: %+v, want %+v", tt.after, got, tt.want)
		}
	}
	if s.store.Has(ref) || s.store.Trash.Size(ref.Digest) != 0 {
		t.Error("it is still there")
	}
	s.isWhole(named...)
	for name, want := range map[string]float64{"collected_total": 1, "collected_bytes_total": 9, "removed_total": 1, "passes_total": 7} {
		if got := s.metric(name); got != want {
			t.Errorf("garbage_%s = %v, want %v", name, got, want)
		}
	}
	if b, err := os.ReadFile(filepath.Join(s.store.Dir(), leftoverFile)); string(b) != `{"format":1,"unnamed":{},"trash":{}}` {
		t.Errorf("%s: %s, %v", leftoverFile, b, err)
	}
}

// An old unreferenced blob stays while any other condition of the rule protects it.
func TestCollectKeeps(t *testing.T) {
	for what, keep := range map[string]func(s *site, ref artifact.Ref) (letGo func()){
		"nothing":  func(*site, artifact.Ref) func() { return nil },
		"reserved": func(s *site, ref artifact.Ref) func() { return s.store.Reserve(ref.Digest) },
		"waits for a quorum": func(s *site, ref artifact.Ref) func() {
			s.waits = ref.Digest
			return func() { s.waits = artifact.Digest{}; s.collect(0); s.lived += Leftover } // the blob's day of protection starts now
		},
		"not settled": func(s *site, _ artifact.Ref) func() {
			s.catalog.settle = artifact.ErrNoQuorum
			return func() { s.catalog.settle = nil }
		},
	} {
		t.Run(what, func(t *testing.T) {
			s := newSite(t)
			ref := s.due("left over")
			letGo := keep(s, ref)
			s.isCollected(what, ref, letGo == nil)
			if letGo != nil {
				letGo()
				s.isCollected("afterwards", ref, true)
			}
		})
	}
}

// A blob that was reserved is kept for a day after that, also if the process dies.
func TestReserveRenews(t *testing.T) {
	s := newSite(t)
	ref := s.due("left over")
	release, err := s.Reserve(ref.Digest)
	if err != nil {
		t.Fatal(err)
	}
	release()
	s.reopen()
	s.lived += Leftover
	s.isCollected("just reserved", ref, false)
	s.lived += Leftover - time.Minute
	s.isCollected("a minute less than a day later", ref, false)
	s.lived += time.Minute
	s.isCollected("a day later", ref, true)
}

// Ages add up over restarts. A wrong time of day or file time ages no blob.
func TestAgesOutliveProcesses(t *testing.T) {
	s := newSite(t)
	dir := s.store.Dir()
	ref := s.add("left over")
	name := filepath.Join(dir, "blobs", "sha256", ref.Digest.String()[:2], ref.Digest.String())
	if err := os.Chtimes(name, time.Unix(0, 0), time.Unix(0, 0)); err != nil {
		t.Fatal(err)
	}
	s.collect(0)
	for range 11 {
		s.collect(Leftover / 12)
		s.reopen() // the downtime is unknown, and does not count
	}
	s.lived += Leftover/12 - time.Minute
	s.isCollected("a minute less than a day in twelve lives", ref, false)
	s.lived += time.Minute
	s.isCollected("a day in twelve lives", ref, true)
	// An unreadable file of ages is ignored. The files of an older release are removed, because
	// they would miss new acks.
	ref = s.due("another")
	earlier := filepath.Join(dir, "leftovers")
	if err := errors.Join(os.Mkdir(earlier, 0o700), os.WriteFile(filepath.Join(earlier, "ab.json"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{"", "{", `{"format":1,"unnamed":{"ab":1}}`, `{"format":1,"trash":7}`,
		fmt.Sprintf(`{"format":2,"unnamed":{%q:%d}}`, ref.Digest, Leftover)} {
		if err := os.WriteFile(filepath.Join(dir, leftoverFile), []byte(bad), 0o600); err != nil {
			t.Fatal(err)
		}
		s.reopen()
		s.lived += Leftover
		s.isCollected(bad, ref, false)
	}
	if _, err := os.Stat(earlier); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s: %v", earlier, err)
	}
}

// The trash is emptied early only if the disk is nearly full. A referenced blob is never deleted.
func TestTrashOfFullDisk(t *testing.T) {
	s := newSite(t)
	ref, other := s.due("left over"), s.add("other")
	s.isCollected("due", ref, true)
	s.collect(Leftover)
	s.catalog.publish(ref)
	s.low = true
	g := s.collect(0)
	if want := (Amount{1, other.Size}); g.Removed != want || !g.Early || s.store.Trash.Size(other.Digest) != 0 {
		t.Errorf("%+v, want %+v removed early", g, want)
	}
	s.isWhole(ref)
}

// A pass continues after a shard that fails, because emptying the trash frees space. It still
// reports the error.
func TestCollectGoesOn(t *testing.T) {
	s := newSite(t)
	kept := s.due("left over")
	s.isCollected("due", kept, true)
	if kept.Digest[0] == 0 {
		t.Fatal("its directory is the first")
	}
	first := filepath.Join(s.store.Dir(), "blobs", "sha256", "00")
	if err := os.WriteFile(first, nil, 0o600); err != nil { // a file in place of the shard cannot be listed
		t.Fatal(err)
	}
	s.lived += trashKeep
	if _, err := s.Collect(t.Context(), false); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("the pass: %v", err)
	}
	if s.store.Trash.Size(kept.Digest) != 0 {
		t.Error("what is due behind a directory that cannot be read is not removed")
	}
}

// A dry run reports the results of a pass, but changes nothing, not even the ages.
func TestDryRun(t *testing.T) {
	s := newSite(t)
	ref := s.add("left over")
	dry := func() Garbage {
		t.Helper()
		g, err := s.Collect(t.Context(), true)
		if err != nil || !g.DryRun {
			t.Fatalf("%+v, %v", g, err)
		}
		return g
	}
	for range 3 {
		s.lived += Leftover
		if g := dry(); g.Leftovers.Blobs != 1 || g.Collected.Blobs != 0 || s.Last() != (Garbage{}) {
			t.Errorf("%+v", g)
		}
	}
	s.collect(0)
	s.lived += Leftover
	if g := dry(); g.Leftovers.Blobs != 0 || g.Collected != (Amount{1, ref.Size}) || !s.store.Has(ref) {
		t.Errorf("%+v", g)
	}
	s.collect(0)
	s.lived += trashKeep
	if g := dry(); g.Removed != (Amount{1, ref.Size}) || s.store.Trash.Size(ref.Digest) == 0 {
		t.Errorf("%+v", g)
	}
}

// A pass pauses no longer than it works, unless it moves or removes something: an operator waits for modmirror gc.
func TestCollectIsPrompt(t *testing.T) {
	s := newSite(t)
	s.pause = time.Hour
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := s.Collect(ctx, false); err != nil {
		t.Error(err)
	}
}

// No pass runs if the catalog is unreadable, the disk has failed, or another pass runs. The error
// gives the reason.
func TestNoPass(t *testing.T) {
	s := newSite(t)
	ref := s.due("left over")
	refused := func(what string) {
		t.Helper()
		if _, err := s.Collect(t.Context(), false); !errors.Is(err, ErrNoPass) || !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) || !s.store.Has(ref) {
			t.Errorf("%s: %v", what, err)
		}
		if _, err := s.Err(); err == nil && what != "another pass" {
			t.Errorf("%s: nobody is told", what)
		}
	}
	for _, err := range []error{fs.ErrNotExist, artifact.ErrDamaged} {
		s.catalog.read = err
		refused(err.Error())
		s.catalog.read, s.catalog.settle = nil, err
		refused("settle: " + err.Error())
		s.catalog.settle = nil
	}
	s.passMu.Lock()
	refused("another pass")
	s.passMu.Unlock()
	_ = s.store.Fault("test", errors.New("fsync"))
	refused("a disk that failed")
}

// The filter has no false negatives, and few false positives.
func TestNamedFilter(t *testing.T) {
	const size = 20_000
	s, err := readRefFilter(t.Context(), counted(size), func(context.Context) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	for i := range size {
		if !s.has(digestOf(i)) {
			t.Fatalf("blob %d is named", i)
		}
	}
	wrong := 0
	for i := range size {
		if s.has(digestOf(size + i)) {
			wrong++
		}
	}
	if wrong > size/100 {
		t.Errorf("%d of %d are wrongly taken for named", wrong, size)
	}
	if got := len(s.bits) * 8; got > size*8 {
		t.Errorf("%d bytes for %d manifests", got, size)
	}
}

func digestOf(i int) artifact.Digest { return artifact.DigestOf(fmt.Append(nil, i)) }

// counted is a catalog with this number of manifests.
type counted int

func (n counted) Next(context.Context) (int64, error) { return int64(n), nil }
func (n counted) Settle(context.Context) error        { return nil }
func (n counted) Manifests(context.Context) iter.Seq2[artifact.Manifest, error] {
	return func(yield func(artifact.Manifest, error) bool) {
		for i := range int(n) {
			if !yield(artifact.Manifest{Zip: artifact.Ref{Digest: digestOf(i), Size: 1}}, nil) {
				return
			}
		}
	}
}
func (n counted) Changes(context.Context, int64) iter.Seq2[artifact.Change, error] {
	return func(func(artifact.Change, error) bool) {}
}
