package upkeep

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

// home is a store with a Syncer whose pulls all fail.
type home struct {
	*Syncer
	*catalog
	t     *testing.T
	store *store.Store

	mu   sync.Mutex
	logs strings.Builder // guarded by mu
}

// Write collects the log output.
func (h *home) Write(line []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.logs.Write(line)
}

func (h *home) logged() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.logs.String()
}

func (h *home) Wake() <-chan struct{} { return nil }

func (h *home) SeqOf(_ context.Context, mv module.Version) (int64, error) {
	for i, man := range h.manifests {
		if man.Module == mv {
			return int64(i), nil
		}
	}
	return 0, fs.ErrNotExist
}

// newHome returns a home with the given number of stored and published zips.
func newHome(t *testing.T, zips int) *home {
	h := &home{t: t, catalog: new(catalog)}
	var err error
	if h.store, err = store.Open(t.TempDir()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.store.Close() })
	for i := range zips {
		mv := module.Version{Path: fmt.Sprint("example.com/m", i), Version: "v1.0.0"}
		d, err := h.store.Create(artifact.MaxZip)
		if err != nil {
			t.Fatal(err)
		}
		name := mv.String() + "/a" // the first entry's name identifies the version
		fmt.Fprintf(d, "PK\x03\x04%s%c\x00\x00\x00%s", strings.Repeat("\x00", 22), len(name), name)
		ref, err := d.Commit()
		if err != nil {
			t.Fatal(err)
		}
		h.manifests = append(h.manifests, artifact.Manifest{Module: mv, Zip: ref})
	}
	log := slog.New(slog.NewTextHandler(h, nil))
	reporter := &gate.Reporter{Log: log}
	g, err := gate.New(gate.Config{Store: h.store, Reporter: reporter, Log: log})
	if err != nil {
		t.Fatal(err)
	}
	h.Syncer, err = NewSyncer(SyncerConfig{Store: h.store, Gate: g, Catalog: h, Reporter: reporter, Log: log,
		Manifest: func(ctx context.Context, mv module.Version) (artifact.Manifest, error) {
			seq, err := h.SeqOf(ctx, mv)
			return h.manifests[seq], err
		},
		Pull:  func(context.Context, artifact.Manifest, artifact.Kind, bool) error { return artifact.ErrUnavailable },
		Read:  func(context.Context, module.Version) {},
		Scrub: ScrubberConfig{Busy: func() bool { return false }},
	})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// run runs the Syncer until ok reports true.
func (h *home) run(ok func(Health) bool) {
	h.t.Helper()
	ctx, cancel := context.WithCancel(h.t.Context())
	done := make(chan error, 1)
	go func() { done <- h.Run(ctx) }()
	defer func() { cancel(); <-done }()

	poll.WaitWithin(h.t, 2*time.Minute, "the health of the store", func() bool { return ok(h.Health()) },
		func() string { return fmt.Sprintf("%+v", h.Health()) })
}

// If more blobs are lost at once than fit into the queue, all are still located before the next
// scrub. Otherwise the node would count as holding them.
func TestManyLossesAreLocated(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	h := newHome(t, 1100)
	for _, man := range h.manifests {
		h.recordLoss(man.Zip.Digest, &loss{damage: store.WrongBytes, by: ByScrub, reason: "test"})
	}
	h.run(func(now Health) bool { return now.Unhealed == 0 }) // Run finds that they are stored
}

// Thousands of unavailable blobs do not flood the log. All are counted, and few are logged.
func TestUnhealedFillNoLog(t *testing.T) {
	h := newHome(t, 200)
	for i, man := range h.manifests {
		if err := h.store.Remove(man.Zip.Digest); err != nil {
			t.Fatal(err)
		}
		if i%2 == 0 {
			h.losses.add(man.Zip.Digest, &loss{damage: store.Missing, by: ByScrub, reason: "test"})
		}
	}
	begin := time.Now()
	h.run(func(now Health) bool { return now.Untried == 0 })
	lines := strings.Count(h.logged(), "is not repaired") + strings.Count(h.logged(), "could not be pulled")
	if most := logBurst + int(time.Since(begin)/time.Second) + 1; lines == 0 || lines > most {
		t.Errorf("%d lines for %d blobs, want at most %d", lines, len(h.manifests), most)
	}
}

// A missing blob counts as lost only if the puller had already passed its seq.
func TestWasHere(t *testing.T) {
	h := newHome(t, 3)
	mv := h.manifests[1].Module
	for before, want := range map[int64]bool{0: false, 1: false, 2: true} {
		if got := h.wasStored(t.Context(), mv, artifact.Zip, artifact.Digest{}, before); got != want {
			t.Errorf("missing at place 1, looked at before %d: lost is %v", before, got)
		}
	}
	if h.wasStored(t.Context(), module.Version{Path: "example.com/other", Version: "v1.0.0"}, artifact.Zip, artifact.Digest{}, 1e6) {
		t.Error("what is not published counts as lost")
	}
}

// A blob that arrives between two reads says nothing about the disk.
func TestLateBlobIsNoWarning(t *testing.T) {
	h := newHome(t, 1)
	for _, why := range []error{ErrMissing, artifact.ErrDamaged} {
		err := h.HandleReadError(t.Context(), h.manifests[0], artifact.Zip, fmt.Errorf("read: %w", why))
		if warned := strings.Contains(h.logged(), "level=WARN"); err != nil || warned != (why == artifact.ErrDamaged) {
			t.Errorf("after %q, the error is %v, and the log is %q", why, err, h.logged())
		}
	}
}

// A repair can end while the scrub looks at its blob. That is no second loss.
func TestScrubDuringRepair(t *testing.T) {
	h := newHome(t, 1)
	h.run(func(Health) bool { return h.puller.scanPosition() > 0 })
	man := h.manifests[0]
	f, err := h.store.OpenContext(t.Context(), man.Zip)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	name, away := f.Name(), filepath.Join(t.TempDir(), "blob")
	if err := os.Rename(name, away); err != nil {
		t.Fatal(err)
	}
	h.config.Manifest = func(context.Context, module.Version) (artifact.Manifest, error) {
		return man, os.Rename(away, name) // the scrub asks after it has missed the blob
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // a loss would wait for the stopped puller
	defer cancel()
	if err := h.checkChange(ctx, artifact.Change{Manifest: man}); err != nil || h.Health().Unhealed != 0 {
		t.Errorf("%v, %+v; want no loss", err, h.Health())
	}
}
