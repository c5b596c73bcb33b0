package upkeep

import (
	"context"
	"iter"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// oneDrop is a catalog with one dropped zip.
type oneDrop struct {
	artifact.DroppedZip
	reclaimed bool // after Dropped has listed it
}

func (d *oneDrop) Epoch() uint64 { return 0 }

func (d *oneDrop) Dropped(context.Context) iter.Seq2[artifact.DroppedZip, error] {
	return func(yield func(artifact.DroppedZip, error) bool) { yield(d.DroppedZip, nil) }
}

func (d *oneDrop) LastDrop(context.Context, module.Version) (int64, bool, error) {
	return d.Seq, !d.reclaimed, nil
}

// Each case sets up a reason to keep the zip. It returns a function that ends that reason, or nil.
func TestErase(t *testing.T) {
	for what, keep := range map[string]func(*site, *Eraser, *oneDrop) func(){
		"dropped":      func(*site, *Eraser, *oneDrop) func() { return nil },
		"in the trash": func(s *site, _ *Eraser, _ *oneDrop) func() { s.collect(0); s.collect(Leftover); return nil },
		"reserved":     func(s *site, _ *Eraser, d *oneDrop) func() { return s.store.Reserve(d.Ref.Digest) },
		"reclaimed": func(_ *site, _ *Eraser, d *oneDrop) func() {
			d.reclaimed = true
			return func() { d.reclaimed = false }
		},
		"named by another version": func(s *site, _ *Eraser, d *oneDrop) func() {
			s.catalog.publish(d.Ref)
			return func() { s.catalog.manifests = s.catalog.manifests[:2] }
		},
		"no quorum": func(s *site, _ *Eraser, _ *oneDrop) func() {
			s.catalog.settle = artifact.ErrNoQuorum
			return func() { s.catalog.settle = nil }
		},
		"dropped during a backup": func(s *site, e *Eraser, d *oneDrop) func() {
			e.BackupStarts(d.Seq)
			s.lived += 2 * backupIdleTimeout
			e.BackupReads()
			return func() { s.lived += 2 * backupIdleTimeout }
		},
		"dropped before a backup":  func(_ *site, e *Eraser, d *oneDrop) func() { e.BackupStarts(d.Seq + 1); return nil },
		"removed during a backup":  func(_ *site, e *Eraser, d *oneDrop) func() { e.BackupStarts(d.Seq); d.Removed = true; return nil },
		"low disk during a backup": func(s *site, e *Eraser, d *oneDrop) func() { e.BackupStarts(d.Seq); s.low = true; return nil },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			other := s.add("other")
			s.catalog.publish(other, other)
			d := &oneDrop{DroppedZip: artifact.DroppedZip{Ref: s.add("dropped"), Seq: 1}}
			e, err := NewEraser(s.Collector, d, &Copies{})
			if err != nil {
				t.Fatal(err)
			}
			end := keep(s, e, d)
			next, done, err := e.erase(t.Context(), 0)
			if end != nil {
				s.isWhole(d.Ref)
				if done {
					t.Error("the pass is not repeated")
				}
				end()
				next, done, err = e.erase(t.Context(), next)
			}
			if next != 2 || !done || err != nil || s.store.Has(d.Ref) || s.store.Trash.Size(d.Ref.Digest) > 0 {
				t.Errorf("erase = %d, %v, %v; want 2, true, and no zip", next, done, err)
			}
			s.isWhole(other)
		})
	}
}
