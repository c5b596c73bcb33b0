package replicate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
	"modmirror/replicate/replicatetest"
)

var errNoSpace = &fs.PathError{Op: "write", Path: "raft.db", Err: syscall.ENOSPC}

// fullLog is a log on a disk that can run full.
type fullLog struct {
	logBackend
	full   atomic.Bool
	noTerm atomic.Bool // a term found no disk space
}

func (f *fullLog) do(write func() error) error {
	if f.full.Load() {
		return errNoSpace
	}
	return write()
}

func (f *fullLog) StoreLog(l *raft.Log) error { return f.StoreLogs([]*raft.Log{l}) }
func (f *fullLog) StoreLogs(ls []*raft.Log) error {
	return f.do(func() error { return f.logBackend.StoreLogs(ls) })
}
func (f *fullLog) DeleteRange(a, b uint64) error {
	return f.do(func() error { return f.logBackend.DeleteRange(a, b) })
}
func (f *fullLog) Set(k, v []byte) error { return f.do(func() error { return f.logBackend.Set(k, v) }) }
func (f *fullLog) SetUint64(k []byte, v uint64) error {
	if bytes.Equal(k, raftadapter.KeyCurrentTerm) && f.full.Load() {
		f.noTerm.Store(true)
	}
	return f.do(func() error { return f.logBackend.SetUint64(k, v) })
}

// saysFull checks an answer that a node gives while its disk is full.
func saysFull(t *testing.T, n *Node, p artifact.Publication) {
	t.Helper()
	_, err := n.Publisher.ProposeManifest(t.Context(), p)
	if !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "no space on the disk of "+n.config.Dir) || strings.Contains(err.Error(), "fault") {
		t.Errorf("Publish on a full disk: %v", err)
	}
}

// The only voter resumes when disk space is back, whichever write failed.
func TestFullLog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir, f, faults := t.TempDir(), &fullLog{}, make(chan error, 9)
		n := openNode(t, Config{Dir: dir, HeartbeatTimeout: 100 * time.Millisecond, Health: telling(faults),
			wrapLog: func(b logBackend) logBackend { f.logBackend = b; return f }})
		db := trusting(t, n)
		want := publish(t, n, db, "example.com/a", "v1.0.0")
		m := db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
		advance(t, n, db)
		p := db.Publication(m, db.Size())
		for i := range 2 {
			f.noTerm.Store(false)
			f.full.Store(true)
			saysFull(t, n, p)
			poll.WaitFor(t, "step down", func() bool { return n.core.raft.State() != raft.Leader })
			poll.WaitFor(t, "wait for the term", f.noTerm.Load) // the election cannot write its term to the full disk
			saysFull(t, n, p)
			if st, err := n.Status(t.Context()); err != nil || !strings.Contains(st.Fault, "no space") {
				t.Errorf("Status() on a full disk = %+v, %v", st, err)
			}
			if got, err := n.Catalog.Manifest(t.Context(), want.Module); err != nil || !sameParts(got, want) {
				t.Errorf("Manifest() on a full disk = %+v, %v", got, err)
			}
			f.full.Store(false)
			poll.WaitFor(t, "recovery", func() bool { _, err := n.Publisher.ProposeManifest(t.Context(), p); return err == nil })
			if st, err := n.Status(t.Context()); err != nil || st.Fault != "" || st.Role != "leader" {
				t.Errorf("Status() when there is room again = %+v, %v", st, err)
			}
			m := db.AddModule("example.com/d", fmt.Sprintf("v1.%d.0", i), "module example.com/d\n")
			advance(t, n, db)
			p = db.Publication(m, db.Size())
		}
		f.full.Store(true) // and a node on a full disk can be closed
		saysFull(t, n, p)
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		if len(faults) > 0 {
			t.Errorf("a full disk is reported as a fault: %v", <-faults)
		}
		n = openNode(t, Config{Dir: dir})
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); err != nil {
			t.Error(err)
		}
		n.Close()
		checkClean(t, dir)
	})
}

// On a full disk the catalog delays entries, and skips none.
func TestFullCatalog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir, faults := t.TempDir(), make(chan error, 9)
		n := openNode(t, Config{Dir: dir, Health: telling(faults)})
		db := trusting(t, n)
		m := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
		advance(t, n, db)
		p := db.Publication(m, db.Size())
		var full atomic.Bool
		n.dir.catalog.BeforeCommit = func() error {
			if full.Load() {
				return errNoSpace
			}
			return nil
		}
		full.Store(true)
		for range 2 {
			saysFull(t, n, p)
		}
		full.Store(false)
		poll.WaitFor(t, "recovery", func() bool { _, err := n.Publisher.ProposeManifest(t.Context(), p); return err == nil })
		full.Store(true)
		if err := n.SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "other.example.org").Key); !errors.Is(err, errFull) {
			t.Errorf("TrustDatabase on a full disk = %v", err)
		}
		n.Close()
		n = openNode(t, Config{Dir: dir})
		publish(t, n, db, "example.com/c", "v1.0.0")
		n.Close()
		checkClean(t, dir)
		if len(faults) > 0 {
			t.Errorf("a full disk is reported as a fault: %v", <-faults)
		}
	})
}

// After one entry could not be applied, no later one is.
func TestNothingIsSkipped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		m := newMachine(t)
		ended := make(chan struct{})
		m.shutdown = ended
		close(ended)
		m.catalog.BeforeCommit = func() error { return errNoSpace }
		first, next := m.entry(catalog.ClusterCommand{ID: "a"}), m.entry(catalog.ClusterCommand{ID: "b"})
		if err, ok := m.Apply(first).(error); !ok || !errors.Is(err, errFull) {
			t.Errorf("Apply on a full disk = %v", err)
		}
		m.catalog.BeforeCommit = nil
		if err, ok := m.Apply(next).(error); !ok || !errors.Is(err, errFull) {
			t.Errorf("Apply of the entry behind = %v", err)
		}
		if got := dump(t, m.catalog); strings.Contains(got, "cluster") {
			t.Errorf("an entry was skipped:\n%s", got)
		}
	})
}

func TestIsFull(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		err  error
		full bool
	}{
		{errNoSpace, true},
		{&fs.PathError{Op: "write", Err: syscall.EDQUOT}, true},
		{&fs.PathError{Op: "truncate", Err: syscall.ENOSPC}, true},
		{&fs.PathError{Op: "write", Err: syscall.EIO}, false},
		{&fs.PathError{Op: "sync", Err: syscall.ENOSPC}, false}, // accepted data may be lost
		{syscall.ENOSPC, false},                                 // as returned by fdatasync
		{errDisk, false},
	} {
		if isFull(tt.err) != tt.full {
			t.Errorf("isFull(%v) = %v", tt.err, !tt.full)
		}
	}
}

// A follower that has deleted entries and cannot write their replacements stops, because raft is
// wrong about its last entry.
func TestFullAfterTruncation(t *testing.T) {
	t.Parallel()
	f := &fullLog{logBackend: raft.NewInmemStore()}
	s := &raftadapter.LogStore{Backend: f, Disk: newDiskGuard("", time.Minute)}
	for i := range uint64(5) {
		if err := s.StoreLog(&raft.Log{Index: i + 1}); err != nil {
			t.Fatal(err)
		}
	}
	store := func(index uint64, fault bool) {
		t.Helper()
		f.full.Store(true)
		err := s.StoreLog(&raft.Log{Index: index})
		f.full.Store(false)
		if !errors.Is(err, errFull) || (s.Disk.Failed() != nil) != fault {
			t.Errorf("StoreLog(%d) = %v, fault %v", index, err, s.Disk.Failed())
		}
	}
	if err := s.DeleteRange(1, 2); err != nil { // compaction is not a truncation
		t.Fatal(err)
	}
	store(6, false)
	if err := s.DeleteRange(4, 5); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLog(&raft.Log{Index: 4}); err != nil {
		t.Fatal(err)
	}
	store(5, false)
	if err := s.DeleteRange(4, 4); err != nil {
		t.Fatal(err)
	}
	store(4, true)
}

// A failure to save the term must not make raft panic, at run time or at the start.
func TestTermThatCannotBeSaved(t *testing.T) {
	simulate(t, func(t *testing.T) {
		f := &fullLog{logBackend: raft.NewInmemStore()}
		s := &raftadapter.LogStore{Backend: f, Disk: newDiskGuard("", time.Minute)}
		s.SetRunning()
		s.Disk.StopWrites(errDisk)
		ended := make(chan bool)
		go func() {
			returned := false
			defer func() { ended <- returned || recover() != nil }()
			_ = s.SetUint64(raftadapter.KeyCurrentTerm, 7)
			returned = true
		}()
		if <-ended {
			t.Error("SetUint64 returns to raft after a fault")
		}
		if err := s.SetUint64(raftadapter.KeyVoteTerm, 7); !errors.Is(err, errDisk) {
			t.Errorf("SetUint64 of a vote after a fault = %v", err)
		}

	})
}

// A node that starts on a full disk serves reads, reports the problem, and writes once there is
// space.
func TestStartOnFullDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir, f, faults := t.TempDir(), &fullLog{}, make(chan error, 9)
		n := openNode(t, Config{Dir: dir})
		db := trusting(t, n)
		want := publish(t, n, db, "example.com/a", "v1.0.0")
		n.Close()
		f.full.Store(true)
		reg := prometheus.NewRegistry()
		n = openNode(t, Config{Dir: dir, HeartbeatTimeout: 100 * time.Millisecond, Metrics: reg, Health: telling(faults),
			wrapLog: func(b logBackend) logBackend { f.logBackend = b; return f }})
		if got, err := n.Catalog.Manifest(t.Context(), want.Module); err != nil || !sameParts(got, want) {
			t.Errorf("Manifest() on a full disk = %+v, %v", got, err)
		}
		if err := n.SumDBs.TrustDatabase(t.Context(), db.Key); err != nil {
			t.Errorf("TrustDatabase(known) on a full disk = %v", err)
		}
		if st, err := n.Status(t.Context()); err != nil || !st.Full || !strings.Contains(st.Fault, "no space on the disk of "+dir) {
			t.Errorf("Status() on a full disk = %+v, %v", st, err)
		}
		if err := testutil.GatherAndCompare(reg, strings.NewReader(`
# HELP modmirror_replicate_disk_full 1 as long as this node cannot write because its disk is full.
# TYPE modmirror_replicate_disk_full gauge
modmirror_replicate_disk_full 1
# HELP modmirror_replicate_fault 1 after a disk fault has stopped this node's writes, and while a write to the disk hangs.
# TYPE modmirror_replicate_fault gauge
modmirror_replicate_fault 0
`), "modmirror_replicate_fault", "modmirror_replicate_disk_full"); err != nil {
			t.Error(err)
		}
		f.full.Store(false)
		m := db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
		poll.WaitFor(t, "recovery", func() bool { st, _ := n.Status(t.Context()); return st.Role == "leader" && st.Fault == "" })
		advance(t, n, db)
		if _, err := n.Publisher.ProposeManifest(t.Context(), db.Publication(m, db.Size())); err != nil {
			t.Errorf("ProposeManifest() when there is room = %v", err)
		}
		if len(faults) > 0 {
			t.Errorf("a full disk is reported as a fault: %v", <-faults)
		}
	})
}

// If the only voter cannot lead, the error of Open gives the reason.
func TestNoLeaderSaysWhy(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		openNode(t, Config{Dir: dir}).Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		stuck := make(chan struct{})
		defer close(stuck)
		_, err := Open(ctx, Config{Dir: dir, wrapLog: func(b logBackend) logBackend { return stuckLog{b, stuck} }})
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "raft is a") {
			t.Errorf("Open = %v", err)
		}
	})
}

// stuckLog is a log whose appends hang.
type stuckLog struct {
	logBackend
	stuck chan struct{}
}

func (s stuckLog) StoreLogs([]*raft.Log) error { <-s.stuck; return errDisk }

func TestStopWrites(t *testing.T) {
	t.Parallel()
	faults := make(chan error, 9)
	n := openNode(t, Config{Dir: t.TempDir(), Health: telling(faults)})
	db := trusting(t, n)
	want := publish(t, n, db, "example.com/a", "v1.0.0")
	m := db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
	advance(t, n, db)
	for range 3 {
		n.core.guard.StopWrites(errDisk)
	}
	if st, _ := n.Status(t.Context()); !strings.Contains(st.Fault, errDisk.Error()) {
		t.Errorf("Status() = %+v", st)
	}
	stopped(t, n, faults, want, db.Publication(m, db.Size()))
}

// A hanging write is reported to other writers. If it succeeds in the end, writes resume.
func TestLateWriteSucceeds(t *testing.T) {
	t.Parallel()
	l := newDiskGuard("", time.Millisecond)
	writing := l.Writing()
	err := l.Write("write", func() error {
		<-writing.Done()
		if err := l.Paused(); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, errFull) {
			t.Errorf("while it hangs: %v", err)
		}
		return nil
	})
	if short := l.Paused(); err != nil || short != nil || l.Failed() != nil {
		t.Errorf("guard = %v, then %v, %v", err, short, l.Failed())
	}
}

// A write that fails with "too many open files" is retried, and does not count as a fault.
func TestScarceFiles(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l, tries := newDiskGuard("", time.Minute), 0
		err := l.WriteRetrying("write", nil, func() error {
			if tries++; tries == 1 {
				return &fs.PathError{Op: "open", Path: "x", Err: syscall.EMFILE}
			}
			return nil
		})
		if err != nil || tries != 2 || l.Failed() != nil {
			t.Errorf("insist = %v after %d tries, fault %v", err, tries, l.Failed())
		}
	})
}

// A failure of any kind of write stops all writes.
func TestEveryWriteIsGuarded(t *testing.T) {
	t.Parallel()
	for what, write := range map[string]func(*raftadapter.LogStore) error{
		"StoreLogs":   func(s *raftadapter.LogStore) error { return s.StoreLogs([]*raft.Log{{Index: 1}}) },
		"DeleteRange": func(s *raftadapter.LogStore) error { return s.DeleteRange(1, 1) },
		"Set":         func(s *raftadapter.LogStore) error { return s.Set([]byte("k"), []byte("v")) },
		"SetUint64":   func(s *raftadapter.LogStore) error { return s.SetUint64([]byte("k"), 1) },
	} {
		s := &raftadapter.LogStore{Backend: brokenLog{raft.NewInmemStore()}, Disk: newDiskGuard("", time.Minute)}
		if err := write(s); !errors.Is(err, errDisk) || s.Disk.Failed() == nil {
			t.Errorf("%s on a broken disk = %v, fault %v", what, err, s.Disk.Failed())
		}
	}
}

type brokenLog struct{ logBackend }

func (brokenLog) StoreLogs([]*raft.Log) error      { return errDisk }
func (brokenLog) DeleteRange(uint64, uint64) error { return errDisk }
func (brokenLog) Set([]byte, []byte) error         { return errDisk }
func (brokenLog) SetUint64([]byte, uint64) error   { return errDisk }
