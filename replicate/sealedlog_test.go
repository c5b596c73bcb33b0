package replicate

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
	"modmirror/replicate/raftadapter"
)

// turnEntry flips a bit in the data of an entry.
func turnEntry(dir string, index uint64) error {
	return changeDB(logPath(dir), func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte("logs"))
		v := bytes.Clone(b.Get(bigEndian(int64(index))))
		at := bytes.Index(v, []byte("example.com/"))
		if at < 0 {
			return errors.New("not an entry with a module")
		}
		v[at+8] ^= 1
		return b.Put(bigEndian(int64(index)), v)
	})
}

// A damaged entry is not applied, and Open reports it in one line.
func TestStartAtDamagedEntry(t *testing.T) {
	t.Parallel()
	dir, early := lived(t)
	last := lastIndex(t, dir)
	for index := last; ; index-- {
		if err := turnEntry(dir, index); err == nil {
			break
		}
	}
	checkSays(t, dir, "its checksum is wrong")
	if err := copyFile(filepath.Join(early, "catalog.db"), filepath.Join(dir, "catalog.db")); err != nil {
		t.Fatal(err)
	}
	n, err := Open(t.Context(), Config{Dir: dir})
	if err == nil {
		n.Close()
		t.Fatal("the node starts")
	}
	if !strings.Contains(err.Error(), "checksum is wrong") || !strings.Contains(err.Error(), restoreAdvice) || strings.Contains(err.Error(), "\n") {
		t.Errorf("Open: %v", err)
	}
}

func lastIndex(t *testing.T, dir string) uint64 {
	t.Helper()
	s, err := openLog(logPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	last, err := s.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	return last
}

// damagedLog is a log whose entries are all damaged.
type damagedLog struct{ logBackend }

func (damagedLog) GetLog(index uint64, _ *raft.Log) error {
	return fmt.Errorf("raft log: entry %d: its checksum is wrong: %w", index, artifact.ErrDamaged)
}

// A damaged entry ends the reading goroutine and the node's writes, so that raft does not panic.
func TestDamagedEntryWhileRunning(t *testing.T) {
	t.Parallel()
	s := &raftadapter.LogStore{Backend: damagedLog{raft.NewInmemStore()}, Disk: newDiskGuard("", time.Minute), DamageAdvice: restoreAdvice}
	if err := s.GetLog(7, new(raft.Log)); !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("GetLog before raft runs = %v", err)
	}
	s.SetRunning()
	returned := make(chan bool)
	go func() {
		ok := false
		defer func() { returned <- ok || recover() != nil }()
		_ = s.GetLog(7, new(raft.Log))
		ok = true
	}()
	if <-returned {
		t.Error("GetLog returns to raft")
	}
	if err := s.Disk.Failed(); err == nil || !strings.Contains(err.Error(), "raft log: entry 7") || !strings.Contains(err.Error(), restoreAdvice) {
		t.Errorf("fault = %v", err)
	}
}
