package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/replicatetest"
)

// machine is a catalog, and the log that builds it, without Raft.
type machine struct {
	tb      testing.TB
	catalog *DB
	logs    []*raft.Log // all entries so far
}

func newMachine(tb testing.TB) *machine {
	tb.Helper()
	path := Path(tb.TempDir())
	if err := Create(path); err != nil {
		tb.Fatal(err)
	}
	m := &machine{tb: tb}
	m.open(path)
	tb.Cleanup(func() { m.catalog.Close() })
	return m
}

func (m *machine) open(path string) {
	m.tb.Helper()
	m.catalog = New(path, nil)
	if err := m.catalog.Open(false); err != nil {
		m.tb.Fatal(err)
	}
	m.catalog.db.NoSync = true // these tests do not cover durability
}

// apply makes one entry of the commands and applies it.
func (m *machine) apply(cmds ...Command) []Result {
	m.tb.Helper()
	l := m.entry(cmds...)
	r, ok := m.Apply(l).([]Result)
	if !ok {
		m.tb.Fatalf("entry %d was not applied", l.Index)
	}
	return r
}

// Apply applies an entry, and returns its results or why it was not applied.
func (m *machine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch is Apply for several entries in one batch.
func (m *machine) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	if err := m.catalog.Apply(logs, out); err != nil {
		for i := range out {
			out[i] = err
		}
	}
	return out
}

// entry appends an entry to the log.
func (m *machine) entry(cmds ...Command) *raft.Log {
	m.tb.Helper()
	l := &raft.Log{Index: uint64(len(m.logs) + 1), Term: 1, Type: raft.LogCommand, Data: entryOf(m.tb, cmds...)}
	m.logs = append(m.logs, l)
	return l
}

func entryOf(tb testing.TB, cmds ...Command) []byte {
	tb.Helper()
	data := []byte{EntryFormat}
	for _, c := range cmds {
		var err error
		if data, err = AppendCommand(data, c); err != nil {
			tb.Fatal(err)
		}
	}
	return data
}

// at returns the index of the last entry that is in the catalog.
func (m *machine) at() (index int) {
	m.tb.Helper()
	if err := m.catalog.View(func(s Tx) error { at, _ := s.Applied(); index = int(at); return nil }); err != nil {
		m.tb.Fatal(err)
	}
	return index
}

// sent returns the catalog in the form that is sent to another node.
func (m *machine) sent() []byte {
	m.tb.Helper()
	meta, r, err := m.catalog.Stream(func() {})
	if err != nil {
		m.tb.Fatal(err)
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	if err != nil || int64(len(data)) != meta.Size {
		m.tb.Fatalf("%d bytes were sent, want %d: %v", len(data), meta.Size, err)
	}
	return data
}

// receive unseals and checks a snapshot that reaches index, and returns the path of its file.
func (m *machine) receive(sent []byte, index uint64) (path string, err error) {
	m.tb.Helper()
	path = m.catalog.path + disk.TempMark + "received"
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.tb.Fatal(err)
	}
	if err := Receive(path, bytes.NewReader(sent), 1<<30); err != nil {
		return "", err
	}
	return path, m.catalog.CheckReceived(path, index)
}

// sealedStream returns file as it is sent.
func sealedStream(file []byte) []byte {
	var b bytes.Buffer
	if err := sealStream(&b, bytes.NewReader(file)); err != nil {
		panic(err)
	}
	return b.Bytes()
}

// dump returns everything in a catalog as text, a row a line.
func dump(tb testing.TB, c *DB) string {
	tb.Helper()
	var b strings.Builder
	if err := c.View(func(s Tx) error {
		for _, name := range bucketsAt(s.Level()) {
			s.bucket(name).ForEach(func(k, v []byte) error {
				fmt.Fprintf(&b, "%s %q = %q\n", name, k, v)
				return nil
			})
		}
		return nil
	}); err != nil {
		tb.Fatal(err)
	}
	return b.String()
}

func verifierOf(tb testing.TB, db *replicatetest.Database) note.Verifier {
	tb.Helper()
	v, err := note.NewVerifier(db.Key)
	if err != nil {
		tb.Fatal(err)
	}
	return v
}

// treeOf returns the size of the tree head msg of db.
func treeOf(tb testing.TB, db *replicatetest.Database, msg []byte) int64 {
	tb.Helper()
	tree, err := artifact.OpenTreeHead(verifierOf(tb, db), msg)
	if err != nil {
		tb.Fatal(err)
	}
	return tree.N
}

func second[T any](_ T, err error) error { return err }

// The buckets that two of the feature levels add.
var (
	privateBuckets   = [][]byte{bucketLog, bucketTokens}
	retentionBuckets = [][]byte{bucketRemovals, bucketDrops, bucketRequests, bucketPolicies}
)
