package replicate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/raftadapter"
	"modmirror/replicate/replicatetest"
)

func TestRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := openNode(t, Config{Dir: dir})
	db := trusting(t, n)
	want := publish(t, n, db, "example.com/a", "v1.0.0")
	before, _ := n.Status(t.Context())
	if before.Role != "leader" || before.ID != n.ID() || before.Leader != n.ID() || before.Cluster == "" || before.Manifests != 1 ||
		before.CatalogBytes == 0 || before.LogBytes == 0 || before.Applied == 0 || before.Term == 0 || before.Fault != "" {
		t.Errorf("Status() = %+v", before)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Publisher.ProposeManifest(t.Context(), artifact.Publication{Manifest: want}); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("Publish after Close: %v, want ErrUnavailable", err)
	}
	n = openNode(t, Config{Dir: dir})
	if got, err := n.Catalog.Manifest(t.Context(), want.Module); err != nil || !sameParts(got, want) {
		t.Errorf("Manifest() after a restart = %+v, %v", got, err)
	}
	after, _ := n.Status(t.Context())
	if after.ID != before.ID || after.Cluster != before.Cluster || after.Root != before.Root || after.Term <= before.Term {
		t.Errorf("Status() = %+v after a restart, before it was %+v", after, before)
	}
	publish(t, n, db, "example.com/b", "v1.0.0")
}

// The only voter leads at once, at its first boot and at later ones.
func TestAloneLeadsAtOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for range 2 {
		n := openNode(t, Config{Dir: dir, HeartbeatTimeout: time.Hour}) // openNode does not wait for this timeout
		if err := n.SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "sum.example.org").Key); err != nil && !errors.Is(err, artifact.ErrVerification) {
			t.Error(err)
		}
		n.Close()
	}
}

// A copy of the files, as a crash would leave them, has every acknowledged write.
func TestCrashCopies(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := openNode(t, Config{Dir: dir})
	db := trusting(t, n)
	var acked []artifact.Manifest
	for i := range 4 {
		acked = append(acked, publish(t, n, db, "example.com/a", fmt.Sprintf("v1.%d.0", i)))
		// The files can be copied here, because no write is in progress.
		crashed := copyDir(t, dir)
		again := openNode(t, Config{Dir: crashed})
		for _, want := range acked {
			if got, err := again.Catalog.Manifest(t.Context(), want.Module); err != nil || !sameParts(got, want) {
				t.Errorf("after a crash: Manifest(%s) = %+v, %v", want.Module, got, err)
			}
		}
		seq, root := n.Catalog.Root()
		if s, r := again.Catalog.Root(); s != seq || r != root {
			t.Errorf("Root() after a crash = %d %v, want %d %v", s, r, seq, root)
		}
		again.Close()
	}
}

// A catalog that is behind its log catches up, after a crash in any batch.
func TestCatalogBehindLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := openNode(t, Config{Dir: dir})
	db := trusting(t, n)
	publish(t, n, db, "example.com/a", "v1.0.0")
	old, err := os.ReadFile(n.dir.catalog.File())
	if err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		publish(t, n, db, "example.com/b", fmt.Sprintf("v1.%d.0", i))
	}
	seq, root := n.Catalog.Root()
	n.Close()
	if err := os.WriteFile(filepath.Join(dir, "catalog.db"), old, 0o600); err != nil {
		t.Fatal(err)
	}
	n = openNode(t, Config{Dir: dir})
	if s, r := n.Catalog.Root(); s != seq || r != root {
		t.Errorf("Root() after the catalog fell behind = %d %v, want %d %v", s, r, seq, root)
	}
}

// Open refuses files that do not belong together, and does not repair them by dropping data.
func TestMismatchedFiles(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		spoil func(dir string) error
		want  string
	}{
		"log lost":          {func(dir string) error { return os.Remove(logPath(dir)) }, "there is no raft log"},
		"catalog lost":      {func(dir string) error { return os.Remove(filepath.Join(dir, "catalog.db")) }, "there is no catalog"},
		"catalog truncated": {func(dir string) error { return os.Truncate(filepath.Join(dir, "catalog.db"), 8192) }, "truncated"},
		"catalog is text": {func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "catalog.db"), bytes.Repeat([]byte("text"), 9999), 0o600)
		}, "invalid database"},
		"node.json empty": {func(dir string) error { return os.Truncate(filepath.Join(dir, "node.json"), 0) }, "does not say which node"},
		"node.json of another cluster": {func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "node.json"), []byte(`{"node":"x","cluster":"y","state":"founded"}`), 0o600)
		}, `is of node "x"`},
	} {
		dir := t.TempDir()
		n := openNode(t, Config{Dir: dir})
		publish(t, n, trusting(t, n), "example.com/a", "v1.0.0")
		n.Close()
		if err := tt.spoil(dir); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(t.Context(), Config{Dir: dir}); err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v, want one line with %q", name, err, tt.want)
		}
	}
}

// A crash while a node is created leaves only temporary files and complete ones, which are kept.
func TestCreationInterrupted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id, err := loadIdentity(dir)
	if err != nil {
		t.Fatal(err)
	}
	left := filepath.Join(dir, "catalog.db"+disk.TempMark+"123")
	if err := os.WriteFile(left, []byte("half"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := openNode(t, Config{Dir: dir})
	if n.ID() != id.Node {
		t.Errorf("ID() = %s, want %s", n.ID(), id.Node)
	}
	if have, _ := exists(left); have {
		t.Error("the temporary file is still there")
	}
	n.Close()
	// As if the process had died between two steps.
	for _, undo := range [][]string{{}, {"catalog.db"}, {"catalog.db", "raft/raft.db"}} {
		for _, name := range undo {
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		if len(undo) == 1 { // no entry can have been applied yet
			if err := errors.Join(os.Remove(logPath(dir)), createLogOf(dir, id)); err != nil {
				t.Fatal(err)
			}
		}
		if err := id.write(filepath.Join(dir, "node.json")); err != nil {
			t.Fatal(err)
		}
		if n = openNode(t, Config{Dir: dir}); n.ID() != id.Node {
			t.Errorf("without %q: ID() = %s, want %s", undo, n.ID(), id.Node)
		}
		n.Close()
	}
}

// Of several simultaneous first boots, one creates the node. The others get ErrLocked.
func TestRacingFirstStarts(t *testing.T) {
	t.Parallel()
	for range 5 {
		dir := t.TempDir()
		type opened struct {
			n   *Node
			err error
		}
		all := make(chan opened)
		const starts = 6
		for range starts {
			go func() {
				n, err := Open(t.Context(), Config{Dir: dir})
				all <- opened{n, err}
			}()
		}
		var running []*Node
		for range starts {
			if o := <-all; o.err == nil {
				running = append(running, o.n)
			} else if !errors.Is(o.err, ErrLocked) {
				t.Errorf("a start beside another: %v", o.err)
			}
		}
		if len(running) != 1 {
			t.Errorf("%d nodes run", len(running))
		}
		for _, n := range running {
			n.Close()
		}
		checkClean(t, dir)
	}
}

func TestLock(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		n := openNode(t, Config{Dir: dir})
		_, err := Open(t.Context(), Config{Dir: dir})
		if !errors.Is(err, ErrLocked) || strings.Contains(err.Error(), "\n") {
			t.Errorf("second Open: %v, want ErrLocked on one line", err)
		}
		if _, err := OpenCatalog(dir); !errors.Is(err, ErrLocked) {
			t.Errorf("OpenCatalog while the node runs: %v, want ErrLocked", err)
		}
		db := trusting(t, n)
		want := publish(t, n, db, "example.com/a", "v1.0.0")
		n.Close()
		c, err := OpenCatalog(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if got, err := c.Manifest(t.Context(), want.Module); err != nil || !sameParts(got, want) {
			t.Errorf("Catalog.Manifest() = %+v, %v", got, err)
		}
		if st, err := c.Status(t.Context()); err != nil || st.Role != "stopped" || st.Manifests != 1 || st.LogBytes == 0 || st.ID != n.ID() {
			t.Errorf("Catalog.Status() = %+v, %v", st, err)
		}
		if _, err := Open(t.Context(), Config{Dir: dir}); !errors.Is(err, ErrLocked) {
			t.Errorf("Open while a Catalog is open: %v, want ErrLocked", err)
		}
		if _, err := OpenCatalog(t.TempDir()); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("OpenCatalog of nothing: %v, want fs.ErrNotExist", err)
		}
	})
}

// faulty is a log whose writes fail or hang on demand.
type faulty struct {
	logBackend
	fail   atomic.Bool
	writes atomic.Int64
	gate   chan struct{} // if not nil, StoreLogs waits for a token
	mu     sync.Mutex
	sizes  []int // data size of each entry with commands
}

var errDisk = errors.New("input/output error")

func (f *faulty) StoreLogs(ls []*raft.Log) error {
	for _, l := range ls {
		if l.Type == raft.LogCommand {
			f.mu.Lock()
			f.sizes = append(f.sizes, len(l.Data))
			gate := f.gate
			f.mu.Unlock()
			if gate != nil {
				<-gate
			}
		}
	}
	f.writes.Add(1)
	if f.fail.Load() {
		return errDisk
	}
	return f.logBackend.StoreLogs(ls)
}

// written returns how many entries with commands raft has tried to write.
func (f *faulty) written() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.sizes)
}

func (f *faulty) StoreLog(l *raft.Log) error { return f.StoreLogs([]*raft.Log{l}) }

func withFaults(f *faulty) func(logBackend) logBackend {
	return func(b logBackend) logBackend { f.logBackend = b; return f }
}

// telling returns a disk.Health that sends its fault to faults.
func telling(faults chan<- error) *disk.Health {
	f := disk.NewHealth()
	f.OnFailure(func(err error) { faults <- err })
	return f
}

// stopped waits for the fault, and checks the node's behavior after it.
func stopped(t *testing.T, n *Node, faults <-chan error, want artifact.Manifest, p artifact.Publication) {
	t.Helper()
	select {
	case err := <-faults:
		if err == nil || strings.Contains(err.Error(), "\n") {
			t.Errorf("the fault is %v, want one line", err)
		}
	case <-time.After(longEnough):
		t.Fatal("no fault is told")
	}
	for range 3 {
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("Publish after a fault: %v, want ErrUnavailable", err)
		}
	}
	if got, err := n.Catalog.Manifest(t.Context(), want.Module); err != nil || !sameParts(got, want) {
		t.Errorf("Manifest() after a fault = %+v, %v", got, err)
	}
	<-n.core.shutdown
	if st, err := n.Status(t.Context()); err != nil || st.Fault == "" || st.Role != "shutdown" || st.Leader != "" {
		t.Errorf("Status() after a fault = %+v, %v", st, err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if len(faults) > 0 {
		t.Error("the fault is told twice")
	}
}

func TestLogFault(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir, f, faults := t.TempDir(), &faulty{}, make(chan error, 9)
		n := openNode(t, Config{Dir: dir, Health: telling(faults), wrapLog: withFaults(f)})
		db := trusting(t, n)
		want := publish(t, n, db, "example.com/a", "v1.0.0")
		m := db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
		advance(t, n, db)
		p := db.Publication(m, db.Size())
		f.fail.Store(true)
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("Publish on a failing disk: %v, want ErrUnavailable", err)
		}
		writes := f.writes.Load()
		f.fail.Store(false) // the disk recovers; the node does not trust it any more
		stopped(t, n, faults, want, p)
		if f.writes.Load() != writes {
			t.Errorf("%d writes after the fault", f.writes.Load()-writes)
		}
		n = openNode(t, Config{Dir: dir})
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); err != nil {
			t.Errorf("Publish after a restart: %v", err)
		}
	})
}

// After one disk failure no write reaches the disk, even if it would succeed.
func TestLatch(t *testing.T) {
	t.Parallel()
	calls := make(chan error, 9)
	l := newDiskGuard("", time.Minute)
	l.Share(telling(calls))
	f := &faulty{logBackend: raft.NewInmemStore()}
	s := &raftadapter.LogStore{Backend: f, Disk: l}
	if err := s.StoreLog(&raft.Log{Index: 1}); err != nil {
		t.Fatal(err)
	}
	f.fail.Store(true)
	if err := s.StoreLog(&raft.Log{Index: 2}); !errors.Is(err, errDisk) || !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("StoreLog on a failing disk: %v", err)
	}
	f.fail.Store(false)
	for what, err := range map[string]error{
		"StoreLogs":   s.StoreLogs([]*raft.Log{{Index: 2}}),
		"DeleteRange": s.DeleteRange(1, 1),
		"Set":         s.Set([]byte("k"), []byte("v")),
		"SetUint64":   s.SetUint64([]byte("k"), 1),
	} {
		if !errors.Is(err, errDisk) {
			t.Errorf("%s after a fault: %v, want the fault", what, err)
		}
	}
	if n, _ := f.LastIndex(); n != 1 || f.writes.Load() != 2 {
		t.Errorf("after the fault the log ends at %d, want 1", n)
	}
	l.StopWrites(errors.New("another"))
	if err := <-calls; !errors.Is(err, errDisk) {
		t.Errorf("the fault is %v, want the first fault", err)
	}
	if len(calls) > 0 {
		t.Error("the fault is told twice")
	}
}

func TestHangingLog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		f, faults := &faulty{}, make(chan error, 9)
		n := openNode(t, Config{Dir: t.TempDir(), Health: telling(faults), wrapLog: withFaults(f), hungLimit: 200 * time.Millisecond})
		db := trusting(t, n)
		want := publish(t, n, db, "example.com/a", "v1.0.0")
		m := db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
		advance(t, n, db)
		p := db.Publication(m, db.Size())
		gate := make(chan struct{})
		f.mu.Lock()
		f.gate = gate
		f.mu.Unlock()
		f.fail.Store(true) // the result does not matter
		time.AfterFunc(time.Second, func() { close(gate) })
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("Publish on a hanging disk: %v, want ErrUnavailable", err)
		}
		stopped(t, n, faults, want, p)
	})
}

// A catalog that cannot be written stops the node. The next start applies the missing entries.
func TestCatalogFault(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir, faults := t.TempDir(), make(chan error, 9)
		n := openNode(t, Config{Dir: dir, Health: telling(faults)})
		db := trusting(t, n)
		want := publish(t, n, db, "example.com/a", "v1.0.0")
		var ms []replicatetest.Module
		for i := range 40 {
			ms = append(ms, db.AddModule("example.com/b", fmt.Sprintf("v1.%d.0", i), "module example.com/b // "+strings.Repeat("x", 50<<10)+fmt.Sprint(i)+"\n"))
		}
		extra := db.AddModule("example.com/c", "v1.0.0", "module example.com/c\n")
		advance(t, n, db)
		room := 1 // number of transactions
		n.dir.catalog.BeforeCommit = func() error {
			if room--; room < 0 {
				return errDisk
			}
			return nil
		}
		var failed atomic.Int64
		var wg sync.WaitGroup
		for _, m := range ms {
			p := db.Publication(m, db.Size())
			wg.Go(func() {
				if _, err := n.Publisher.ProposeManifest(t.Context(), p); errors.Is(err, artifact.ErrUnavailable) {
					failed.Add(1)
				} else if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if failed.Load() == 0 {
			t.Error("everything was published on a disk that fails")
		}
		stopped(t, n, faults, want, db.Publication(extra, db.Size()))
		n = openNode(t, Config{Dir: dir})
		publishAll(t, n, db, ms)
		n.Close()
		checkClean(t, dir)
	})
}

// checkClean checks the catalog in dir.
func checkClean(t *testing.T, dir string) {
	t.Helper()
	c, err := OpenCatalog(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for err := range c.Check(t.Context(), nil) {
		t.Errorf("Check: %v", err)
	}
}

// Proposals that queue up while no further entry may start share the next entry, up to its size limit.
func TestCoalescing(t *testing.T) {
	t.Parallel()
	f := &faulty{}
	n := openNode(t, Config{Dir: t.TempDir(), wrapLog: withFaults(f)})
	db := trusting(t, n)
	var ms []replicatetest.Module
	for i := range 64 {
		ms = append(ms, db.AddModule("example.com/b", fmt.Sprintf("v1.%d.0", i), "module example.com/b // "+strings.Repeat("x", 10<<10)+fmt.Sprint(i)+"\n"))
	}
	advance(t, n, db)
	gate := make(chan struct{})
	f.mu.Lock()
	f.gate, f.sizes = gate, nil
	f.mu.Unlock()

	for range maxInFlight - 1 {
		n.Proposer.queue.slots <- struct{}{}
	}
	go n.Publisher.ProposeManifest(t.Context(), db.Publication(ms[0], db.Size()))
	poll.WaitFor(t, "an entry in flight", func() bool { f.mu.Lock(); defer f.mu.Unlock(); return len(f.sizes) == 1 })

	go func() {
		defer close(gate)
		// One proposal is in flight, and the next may have left the queue to wait for a slot.
		if !poll.WaitUntil(time.Minute, func() bool { return len(n.Proposer.queue.waiting) >= len(ms)-2 }) {
			t.Error("the queue does not fill")
		}
	}()
	publishAll(t, n, db, ms[1:])
	f.mu.Lock()
	defer f.mu.Unlock()
	total := 0
	for _, s := range f.sizes[1:] {
		total += s
		if s > maxBatchBytes+1 {
			t.Errorf("entry of %d bytes, want at most %d", s, maxBatchBytes)
		}
	}
	if got, want := len(f.sizes), 1+(total+maxBatchBytes-1)/maxBatchBytes+1; got > want {
		t.Errorf("%d publications of %d bytes took %d entries %v, want at most %d", len(ms)-1, total/len(ms), got, f.sizes, want)
	}
}

func TestEntriesOverlapOnSlowDisk(t *testing.T) {
	t.Parallel()
	f := &faulty{}
	n := openNode(t, Config{Dir: t.TempDir(), wrapLog: withFaults(f)})
	trusting(t, n)

	gate := make(chan struct{})
	f.mu.Lock()
	f.gate, f.sizes = gate, nil
	f.mu.Unlock()

	var commits sync.WaitGroup
	defer commits.Wait()
	defer close(gate)
	commit := func(path string) {
		l := artifact.Listing{Path: path, Versions: []string{"v1.0.0"}, Listed: time.Unix(1, 0)}
		if err := n.Publisher.PublishListing(t.Context(), l); err != nil {
			t.Error(err)
		}
	}

	commits.Go(func() { commit("example.com/first") })
	poll.WaitFor(t, "an entry in flight", func() bool { f.mu.Lock(); defer f.mu.Unlock(); return len(f.sizes) > 0 })
	commits.Go(func() { commit("example.com/second") })
	poll.WaitFor(t, "a second entry in flight", func() bool { return len(n.Proposer.queue.slots) > 1 })
}

func TestTooLarge(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir()})
	l := artifact.Listing{Path: "example.com/a", Listed: time.Unix(1, 0)}
	for i := range 60000 {
		l.Versions = append(l.Versions, fmt.Sprintf("v1.0.%d", i))
	}
	if err := n.Publisher.PublishListing(t.Context(), l); !errors.Is(err, artifact.ErrCommitRefused) {
		t.Errorf("PublishListing of 600 KB: %v, want artifact.ErrCommitRefused", err)
	}
	l.Versions = l.Versions[:30000] // larger than a batch, so it gets its own entry
	if err := n.Publisher.PublishListing(t.Context(), l); err != nil {
		t.Error(err)
	}
	before, _ := n.Status(t.Context())
	l.Listed = time.Unix(2, 0)
	if err := n.Publisher.PublishListing(t.Context(), l); err != nil {
		t.Error(err)
	}
	if after, _ := n.Status(t.Context()); after.Applied != before.Applied {
		t.Error("a listing that says the same took an entry")
	}
}

func TestContexts(t *testing.T) {
	t.Parallel()
	f := &faulty{}
	n := openNode(t, Config{Dir: t.TempDir(), wrapLog: withFaults(f)})
	db := trusting(t, n)
	m := db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
	advance(t, n, db)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.Publisher.ProposeManifest(ctx, db.Publication(m, 1)); !errors.Is(err, context.Canceled) {
		t.Errorf("ProposeManifest(canceled) = %v", err)
	}
	if _, err := n.Catalog.Manifest(ctx, m.Version); !errors.Is(err, context.Canceled) {
		t.Errorf("Manifest(canceled) = %v", err)
	}
	gate := make(chan struct{})
	f.mu.Lock()
	f.gate = gate
	f.mu.Unlock()
	before := f.written()
	ctx, cancel = context.WithCancel(t.Context())
	go func() {
		defer cancel()
		if !poll.WaitUntil(time.Minute, func() bool { return f.written() > before }) {
			t.Error("the entry is not written")
		}
	}()
	if _, err := n.Publisher.ProposeManifest(ctx, db.Publication(m, 1)); !errors.Is(err, context.Canceled) {
		t.Errorf("ProposeManifest(on a slow disk) = %v, want context.Canceled", err)
	}
	close(gate)
	if _, err := n.Publisher.ProposeManifest(t.Context(), db.Publication(m, 1)); err != nil {
		t.Errorf("Publish again = %v", err)
	}
	if _, err := Open(ctx, Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}); err == nil {
		t.Error("Open with a context that has ended returns a node that may not lead")
	}
}

// The time to open the files does not count against the deadline of Open.
func TestSlowFiles(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		slow := func(b logBackend) logBackend { <-ctx.Done(); return b }
		n, err := Open(ctx, Config{Dir: t.TempDir(), wrapLog: slow})
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
		ctx2, cancel2 := context.WithTimeout(t.Context(), time.Hour)
		cancel2()
		later, end := pauseDeadline(ctx2)()
		defer end()
		<-later.Done()
	})
}

func TestUnparsableEntryStops(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	err, ok := m.Apply(&raft.Log{Index: 7, Term: 1, Type: raft.LogCommand, Data: []byte("from the future")}).(error)
	if !ok || !strings.Contains(err.Error(), "log entry 7") || m.guard.Failed() == nil {
		t.Errorf("Apply = %v, fault %v", err, m.guard.Failed())
	}
	if err, ok := m.Apply(&raft.Log{Index: 8, Term: 1, Type: raft.LogNoop}).(error); !ok {
		t.Errorf("Apply of the next entry = %v", err)
	}
}
