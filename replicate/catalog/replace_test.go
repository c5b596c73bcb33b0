package catalog

import (
	"errors"
	"io"
	"os"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// received returns the path of the file in a snapshot that m has received.
func received(t *testing.T, m *machine, data []byte) string {
	t.Helper()
	path := m.catalog.path + disk.TempMark + "received"
	if err := os.WriteFile(path, data[1:len(data)-streamSealLen+1], 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// The old catalog stays readable during all disk work of Replace, so a hanging disk stops no read.
func TestReplaceDoesNotBlockReaders(t *testing.T) {
	m, _ := fullMachine(t)
	snapshot := m.sent()
	fresh := newMachine(t)
	path := received(t, fresh, snapshot)
	before, err := os.Stat(fresh.catalog.path)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	if err := fresh.catalog.View(func(s Tx) error { // a reader in an open transaction
		go func() { done <- fresh.catalog.Replace(path) }()
		for renamed := false; !renamed && len(done) == 0; runtime.Gosched() {
			now, err := os.Stat(fresh.catalog.path)
			renamed = err == nil && !os.SameFile(before, now)
		}
		if index, _ := s.Applied(); index != 0 {
			t.Errorf("the reader is at index %d", index)
		}
		if len(done) > 0 {
			t.Error("the old catalog was closed under its reader")
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if got, want := dump(t, fresh.catalog), dump(t, m.catalog); got != want {
		t.Errorf("the new catalog is\n%s\nwant\n%s", got, want)
	}
	again := newMachine(t) // the new catalog can be sent on, although its file has another name now
	if err := again.catalog.Replace(received(t, again, fresh.sent())); err != nil {
		t.Fatal(err)
	}
	if got, want := dump(t, again.catalog), dump(t, m.catalog); got != want {
		t.Errorf("a snapshot of the new catalog is\n%s\nwant\n%s", got, want)
	}
	fresh.logs = make([]*raft.Log, 2)
	if r := fresh.apply(ClusterCommand{"c"}); r[0].Err != nil {
		t.Errorf("the new catalog cannot be written: %v", r[0].Err)
	}
}

// An unread stream does not block Replace, and ends with an error.
func TestReplaceEndsStreams(t *testing.T) {
	m, _ := fullMachine(t)
	path := received(t, m, m.sent())
	_, slow, err := m.catalog.Stream(func() {})
	if err != nil {
		t.Fatal(err)
	}
	defer slow.Close()
	if err := m.catalog.Replace(path); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(slow); err == nil {
		t.Error("the stream of the old catalog ends as if it were whole")
	}
	m.sent()
	path = received(t, m, m.sent())
	m.catalog.Close()
	if err := m.catalog.Replace(path); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("a closed catalog is replaced: %v", err)
	}
}
