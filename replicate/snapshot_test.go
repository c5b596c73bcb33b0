package replicate

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
	"modmirror/replicate/replicatetest"
)

// A received catalog is fsynced in parts, because one fsync at the end would take too long on a
// slow disk.
func TestReceivedCatalogIsSyncedAsItComes(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	durable, most := int64(0), int64(0) // bytes, and the largest part that one fsync had to write
	m.store.fsync = func(f *os.File) error {
		info, err := f.Stat()
		if err != nil {
			return err
		}
		most, durable = max(most, info.Size()-durable), info.Size()
		return nil
	}
	k, err := m.store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	part := make([]byte, 1<<20)
	part[0] = 1 // the format
	for range 3*syncEvery>>20 + 1 {
		if _, err := k.Write(part); err != nil {
			t.Fatal(err)
		}
	}
	if most > syncEvery+int64(len(part)) || durable < 3*syncEvery-int64(len(part)) {
		t.Errorf("%d bytes are durable, and one fsync had %d to write; want at most %d", durable, most, syncEvery)
	}
	if err := k.Cancel(); err != nil {
		t.Error(err)
	}
}

// Every step of an install is a write like any other: its failure ends this node's writes.
func TestInstallFaults(t *testing.T) {
	t.Parallel()
	full := fullMachine(t)
	snapshot := full.sent()
	for _, what := range []string{"write", "fsync", "replace"} {
		m := newMachine(t)
		k, err := m.store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = k.Write(snapshot)
		file := k.(*snapshotSink).file
		switch what {
		case "write":
			file.Close()
			_, err = k.Write(snapshot)
		case "fsync":
			file.Close()
			err = k.Close()
		case "replace":
			m.store.pending = &receivedSnapshot{path: file.Name() + "gone", meta: k.(*snapshotSink).meta}
			_, in, oerr := m.store.Open(receivedID)
			if oerr != nil {
				t.Fatal(oerr)
			}
			err = m.Restore(in)
		}
		if err == nil || m.guard.Failed() == nil || !strings.Contains(err.Error(), what) && what != "replace" {
			t.Errorf("%s fails: %v, fault %v", what, err, m.guard.Failed())
		}
		k.Cancel()
	}
}

// receive passes the sent snapshot to m in parts.
func receive(m *machine, sent io.Reader) (*snapshotSink, error) {
	k, err := m.store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 0, nil)
	if err != nil {
		return nil, err
	}
	if _, err := io.Copy(k, sent); err != nil {
		return nil, errors.Join(err, k.Cancel())
	}
	return k.(*snapshotSink), k.Close()
}

// If any byte of a snapshot is changed or missing, the snapshot is refused and removed, and the
// old catalog stays. The last bytes are in no used page, so only the checksum covers them.
func TestDamagedSnapshot(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	full := fullMachine(t)
	sent := full.sent()
	m := newMachine(t)
	m.apply(catalog.ClusterCommand{ID: "c"})
	before := dump(t, m.catalog)
	refuse := func(what string, sent []byte) {
		t.Helper()
		if _, err := receive(m, bytes.NewReader(sent)); !errors.Is(err, artifact.ErrVerification) && len(sent) > 0 {
			t.Errorf("%s: %v, want ErrVerification", what, err)
		}
		if _, _, err := m.store.Open(receivedID); err == nil {
			t.Errorf("%s: there is a snapshot to restore", what)
		}
	}
	for at := range sent {
		if at > 100 && at < len(sent)-100 && at%13 != 0 { // 13 reaches every offset in a word
			continue
		}
		damaged := bytes.Clone(sent)
		damaged[at] ^= 1 << (at % 8)
		refuse("a bit of a byte", damaged)
	}
	for _, n := range []int{0, 1, 2, sealLen - 1, sealLen, 4096, len(sent) / 2, len(sent) - sealLen, len(sent) - 1} {
		refuse("truncated", sent[:n])
	}
	refuse("a byte too many", append(bytes.Clone(sent), 0))
	refuse("a byte left out", slices.Delete(bytes.Clone(sent), 5000, 5001))
	refuse("twice", append(bytes.Clone(sent), sent...))
	refuse("not sealed", sent[1:len(sent)-sealLen+1])
	next := append([]byte{2}, sent[1:len(sent)-sha256.Size]...)
	sum := sha256.Sum256(next)
	if _, err := receive(m, bytes.NewReader(append(next, sum[:]...))); !errors.Is(err, artifact.ErrVerification) || !strings.Contains(err.Error(), "format 2") {
		t.Errorf("of a later version: %v", err)
	}
	if got := dump(t, m.catalog); got != before {
		t.Errorf("the catalog is\n%s\nwant\n%s", got, before)
	}
	if left, _ := filepath.Glob(m.catalog.File() + disk.TempMark + "*"); len(left) > 0 {
		t.Errorf("refused snapshots leave %q", left)
	}
	if err := m.guard.Failed(); err != nil {
		t.Errorf("what another node sends stops this one's writes: %v", err)
	}
}

func TestSnapshotStore(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	if list, err := m.store.List(); err != nil || len(list) != 0 {
		t.Errorf("List() of an empty catalog = %v, %v", list, err)
	}
	db := replicatetest.NewDatabase(t, "sum.example.org")
	for i := range 3 {
		db.Add(fmt.Sprintf("record %d\n", i))
	}
	m.apply(catalog.TrustCommand{Key: db.Key}, catalog.ClusterCommand{ID: "one"})
	m.apply(catalog.HeadCommand{Database: db.Name, Note: db.Head(1)})

	var open []io.Closer
	for range maxSends {
		_, r, err := m.store.Open(liveID)
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, r)
	}
	if _, _, err := m.store.Open(liveID); err == nil {
		t.Error("one more snapshot is sent than allowed")
	}
	for _, r := range open {
		r.Close()
	}
	meta, r, err := m.store.Open(liveID)
	if err != nil {
		t.Fatal(err)
	}
	m.apply(catalog.HeadCommand{Database: db.Name, Note: db.Head(2), Base: 1, Proof: db.Prove(2, 1)}) // while it is being sent
	good, err := io.ReadAll(r)
	if err != nil || int64(len(good)) != meta.Size || meta.Index != 2 {
		t.Errorf("snapshot of %d bytes at index %d: %v, metadata say %d", len(good), meta.Index, err, meta.Size)
	}
	r.Close()
	good = good[1 : len(good)-sealLen+1]

	install := func(m *machine, data []byte, index uint64) error {
		k, err := m.store.Create(raft.SnapshotVersionMax, index, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			return err
		}
		if _, err := k.Write(sealedStream(data)); err != nil {
			return err
		}
		if err := k.Close(); err != nil {
			return err
		}
		_, in, err := m.store.Open(k.ID())
		if err != nil {
			return err
		}
		defer in.Close()
		if err := m.Restore(io.NopCloser(in)); err == nil {
			t.Error("restored from what is not an installed snapshot")
		}
		return m.Restore(in)
	}
	other := newMachine(t)
	other.apply(catalog.ClusterCommand{ID: "two"})
	newer := newMachine(t)
	for range 3 {
		newer.apply(catalog.ClusterCommand{ID: "one"})
	}
	refused := 0
	for at := 2 * os.Getpagesize(); at < len(good); at += os.Getpagesize() {
		flipped := append([]byte{}, good...)
		flipped[at] ^= 1 // the number of a page
		m := newMachine(t)
		if err := install(m, flipped, 2); err != nil {
			refused++
		} else if got, want := dump(t, m.catalog), dumpOf(t, good); got != want {
			t.Errorf("installed with a damaged page: %s\nwant\n%s", got, want)
		}
	}
	if refused < 2 {
		t.Errorf("only %d damaged pages are noticed", refused)
	}
	for name, tt := range map[string]struct {
		m     *machine
		data  []byte
		index uint64
	}{
		"truncated":              {newMachine(t), good[:len(good)-4096], 2},
		"no catalog":             {newMachine(t), []byte("x"), 2},
		"nothing":                {newMachine(t), nil, 2},
		"older than its header":  {newMachine(t), good, 3},
		"of another cluster":     {other, good, 2},
		"older than what is had": {newer, good, 2},
	} {
		before := dump(t, tt.m.catalog)
		if err := install(tt.m, tt.data, tt.index); err == nil {
			t.Errorf("%s: installed", name)
		}
		if after := dump(t, tt.m.catalog); after != before {
			t.Errorf("%s: refused, but the catalog changed", name)
		}
		if err := sweepIsClean(tt.m.catalog.File()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	noLog := newMachine(t)
	noLog.stable = deadStore{}
	if err := install(noLog, good, 2); err == nil || dump(t, noLog.catalog) == dumpOf(t, good) {
		t.Errorf("the catalog is ahead of a log that knows of no install: %v", err)
	}
	fresh := newMachine(t)
	_, slow, err := fresh.store.Open(liveID) // a send that nobody reads must not block the install
	if err != nil {
		t.Fatal(err)
	}
	defer slow.Close()
	if err := install(fresh, good, 2); err != nil {
		t.Error(err)
	}
	if _, err := fresh.catalog.TreeHead(t.Context(), db.Name, 2); err != nil {
		t.Errorf("after an install: %v", err)
	}
	if index, err := fresh.stable.GetUint64(keyInstalled); err != nil || index != 2 {
		t.Errorf("the log knows of an install at index %d, %v", index, err)
	}
	fresh.logs = make([]*raft.Log, 2)
	if err := fresh.apply(catalog.HeadCommand{Database: db.Name, Note: db.Head(3), Base: 1, Proof: db.Prove(3, 1)})[0].Err; err != nil {
		t.Errorf("the next entry after an install: %v", err)
	}
}

// deadStore is a log that cannot be written.
type deadStore struct{ raft.StableStore }

func (deadStore) SetUint64([]byte, uint64) error { return errDisk }

// sweepIsClean reports leftover temporary files.
func sweepIsClean(path string) error {
	entries, err := os.ReadDir(strings.TrimSuffix(path, "catalog.db"))
	for _, e := range entries {
		if strings.Contains(e.Name(), disk.TempMark) {
			return fmt.Errorf("%s is left behind", e.Name())
		}
	}
	return err
}

// A snapshot records newer members in the catalog, because the compacted log no longer has them.
func TestWitnessKeepsMembers(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.apply(catalog.ClusterCommand{ID: "c"})
	conf := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "b"}, {ID: "c", Address: "d"}}}
	for _, tt := range []struct {
		index, confIndex uint64
		servers          int // number of servers afterwards
		at               uint64
	}{
		{5, 4, 2, 4},
		{5, 9, 2, 4}, // nothing new
		{7, 3, 2, 4}, // older members
	} {
		conf := conf
		if tt.confIndex == 3 {
			conf.Servers = conf.Servers[:1]
		}
		k, err := m.store.Create(raft.SnapshotVersionMax, tt.index, 1, conf, tt.confIndex, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(liveSnapshot{}.Persist(k), k.Close()); err != nil {
			t.Fatal(err)
		}
		if err := m.catalog.View(func(s catalog.Tx) error {
			index, term := s.Applied()
			members, at := s.Members()
			if index != tt.index || term != 1 || len(members.Servers) != tt.servers || at != tt.at {
				t.Errorf("after a snapshot at %d with members of %d: applied %d, %d; members of %d: %v", tt.index, tt.confIndex, index, term, at, members)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// However a snapshot is cut into parts, the file is the one that was sent.
func TestSealInParts(t *testing.T) {
	t.Parallel()
	full := fullMachine(t)
	file := full.sent()
	file = file[1 : len(file)-sealLen+1]
	for name, parts := range map[string]func(io.Reader) io.Reader{
		"whole": func(r io.Reader) io.Reader { return r }, "halves": iotest.HalfReader, "single bytes": iotest.OneByteReader,
	} {
		k, err := receive(newMachine(t), struct{ io.Reader }{parts(bytes.NewReader(sealedStream(file)))})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		got, err := os.ReadFile(k.file.Name())
		if err != nil || !bytes.Equal(got, file) || k.meta.Size != int64(len(file)) {
			t.Errorf("%s: %d bytes (counted: %d), want %d: %v", name, len(got), k.meta.Size, len(file), err)
		}
	}
}

// A deposed leader that is sent a snapshot loses its uncommitted entries, and can look up the
// snapshot's term.
func TestSnapshotDropsStaleEntries(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := slowCluster(t)
		old := c.nodes[0]
		c.host(0).partition(true)
		old.core.raft.Barrier(0)
		time.Sleep(10 * time.Second)
		stale := old.core.raft.LastIndex()
		for i := range 5 {
			c.publish(fmt.Sprintf("example.com/m%d", i), "v1.0.0")
		}
		time.Sleep(time.Second)
		for _, n := range c.nodes[1:] {
			if err := errors.Join(raftadapter.SetTrailingLogs(n.core.raft, 1), n.core.raft.Snapshot().Error()); err != nil {
				t.Fatal(err)
			}
		}
		c.host(0).partition(false)
		c.same()
		time.Sleep(time.Second)
		var entry raft.Log
		if err := old.dir.store.GetLog(stale, &entry); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("the uncommitted entry %d of term %d is still in the log: %v", stale, entry.Term, err)
		}
		installed, _ := old.dir.store.GetUint64(keyInstalled)
		if err := old.dir.store.GetLog(installed, &entry); err != nil || entry.Term != old.core.raft.CurrentTerm() {
			t.Errorf("the snapshot's entry %d has term %d, %v", installed, entry.Term, err)
		}
		c.close(0)
		c.open(0)
		c.publish("example.com/later", "v1.0.0")
		c.same()
	})
}
