package replicate

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
	"modmirror/replicate/replicatetest"
)

func verifierOf(tb testing.TB, db *replicatetest.Database) note.Verifier {
	tb.Helper()
	v, err := note.NewVerifier(db.Key)
	if err != nil {
		tb.Fatal(err)
	}
	return v
}

// longEnough bounds the wait for an event that must happen. A busy machine can stall for seconds.
const longEnough = time.Minute

// machine is a state machine without Raft.
type machine struct {
	*fsm
	tb    testing.TB
	store *snapshotStore
	logs  []*raft.Log // all entries so far
}

func newMachine(tb testing.TB) *machine {
	tb.Helper()
	path := filepath.Join(tb.TempDir(), "catalog.db")
	if err := catalog.Create(path); err != nil {
		tb.Fatal(err)
	}
	m := &machine{tb: tb}
	m.open(path)
	tb.Cleanup(func() { m.catalog.Close() })
	return m
}

func (m *machine) open(path string) {
	m.tb.Helper()
	c := catalog.New(path, nil)
	if err := c.Open(false); err != nil {
		m.tb.Fatal(err)
	}
	l := newDiskGuard("", time.Minute)
	m.store = newSnapshotStore(c, l)
	m.fsm = &fsm{catalog: c, stable: raft.NewInmemStore(), guard: l, log: slog.New(slog.DiscardHandler),
		metrics: newMetrics(), applying: new(atomic.Uint64), onChange: func(bool) {}, onFork: func() {}, onListing: func(string) {}}
}

// apply makes one entry of the commands and applies it.
func (m *machine) apply(cmds ...catalog.Command) []catalog.Result {
	m.tb.Helper()
	l := m.entry(cmds...)
	r, ok := m.Apply(l).([]catalog.Result)
	if !ok {
		m.tb.Fatalf("entry %d was not applied", l.Index)
	}
	return r
}

// entry appends an entry to the log.
func (m *machine) entry(cmds ...catalog.Command) *raft.Log {
	m.tb.Helper()
	l := &raft.Log{Index: uint64(len(m.logs) + 1), Term: 1, Type: raft.LogCommand, Data: entryOf(m.tb, cmds...)}
	m.logs = append(m.logs, l)
	return l
}

func entryOf(tb testing.TB, cmds ...catalog.Command) []byte {
	tb.Helper()
	data := []byte{catalog.EntryFormat}
	for _, c := range cmds {
		var err error
		if data, err = catalog.AppendCommand(data, c); err != nil {
			tb.Fatal(err)
		}
	}
	return data
}

// sent returns a snapshot of m.
func (m *machine) sent() []byte {
	m.tb.Helper()
	_, r, err := m.store.Open(liveID)
	if err != nil {
		m.tb.Fatal(err)
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	if err != nil {
		m.tb.Fatal(err)
	}
	return data
}

// fullMachine has a database, and a module of it.
func fullMachine(tb testing.TB) *machine {
	tb.Helper()
	m := newMachine(tb)
	db := replicatetest.NewDatabase(tb, "sum.example.org")
	mod := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	for _, r := range m.apply(catalog.TrustCommand{Key: db.Key}, catalog.ClusterCommand{ID: "c"}, catalog.HeadCommand{Database: db.Name, Note: db.Head(1)},
		catalog.PublishCommand{Publication: db.Publication(mod, 1)}) {
		if r.Err != nil {
			tb.Fatal(r.Err)
		}
	}
	return m
}

// sealLen is the overhead of a sent catalog: one leading byte, and a trailing SHA-256.
const sealLen = 1 + sha256.Size

// sealedStream returns file as it is sent.
func sealedStream(file []byte) []byte {
	b := append([]byte{1}, file...)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

// dump returns everything in a catalog as text, a row a line.
func dump(tb testing.TB, c *catalog.DB) string {
	tb.Helper()
	var b bytes.Buffer
	if err := c.Send(tb.Context(), &b); err != nil {
		tb.Fatal(err)
	}
	return dumpOf(tb, b.Bytes()[1:b.Len()-sealLen+1])
}

// dumpOf is dump for the bytes of a catalog file.
func dumpOf(tb testing.TB, file []byte) string {
	tb.Helper()
	path := catalog.Path(tb.TempDir())
	if err := os.WriteFile(path, file, 0o600); err != nil {
		tb.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		tb.Fatal(err)
	}
	defer db.Close()
	var b strings.Builder
	if err := db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, rows *bbolt.Bucket) error {
			return rows.ForEach(func(k, v []byte) error {
				_, err := fmt.Fprintf(&b, "%s %q = %q\n", name, k, v)
				return err
			})
		})
	}); err != nil {
		tb.Fatal(err)
	}
	return b.String()
}

// pageSize is how many rows the catalog reads in one transaction of an iteration.
const pageSize = 256

// sameParts reports whether two manifests have the same artifacts.
func sameParts(m, n artifact.Manifest) bool {
	return m.Info == n.Info && m.Mod == n.Mod && m.Zip == n.Zip
}

func someAudit() catalog.Audit {
	return catalog.Audit{Time: time.Unix(1_700_000_000, 7).UTC(), Actor: "root@host1", Action: "recover", Reason: "hosts 2 and 3 burned; Ü is fine"}
}

// copyDir copies a data directory as a crash would leave it: without closing anything.
func copyDir(tb testing.TB, from string) string {
	tb.Helper()
	to := tb.TempDir()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		tb.Fatal(err)
	}
	return to
}

func writeFile(path string, data []byte) error { return os.WriteFile(path, data, 0o600) }

// fakeMonitor is a noMonitor, except for the functions that are set.
type fakeMonitor struct {
	noMonitor
	silent func(id string) bool
	trip   func(id string) (time.Duration, bool)
}

func (m fakeMonitor) Health(id string) Health {
	if m.silent != nil && m.silent(id) {
		return Health{}
	}
	return m.noMonitor.Health(id)
}

func (m fakeMonitor) Trip(id string) (time.Duration, bool) {
	if m.trip == nil {
		return 0, false
	}
	return m.trip(id)
}

// simulate runs f in parallel with other tests, in simulated time. Timeouts then take no real time,
// and a slow disk or a busy machine cannot cause an election.
func simulate(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the last timers of closed nodes fire
		f(t)
	})
}

// logBackend is the storage that the tests wrap, to make it slow or broken.
type logBackend = raftadapter.Backend
