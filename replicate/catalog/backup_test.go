package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest"
)

// saved writes the output of c.Send to a file, and returns its path.
func saved(t *testing.T, c *DB) string {
	t.Helper()
	var b bytes.Buffer
	if err := c.Send(t.Context(), &b); err != nil {
		t.Fatal(err)
	}
	path := Path(t.TempDir())
	if err := Receive(path, &b, 1<<30); err != nil {
		t.Fatal(err)
	}
	return path
}

// A damaged transfer leaves no file.
func TestReceiveCatalog(t *testing.T) {
	t.Parallel()
	m, _ := fullMachine(t)
	var b bytes.Buffer
	if err := m.catalog.Send(t.Context(), &b); err != nil {
		t.Fatal(err)
	}
	good := b.Bytes()
	size := int64(len(good) - streamSealLen)
	flipped := func(at int) []byte { b := bytes.Clone(good); b[at] ^= 1; return b }
	bad := map[string][]byte{"nothing": {}, "a byte too many": append(bytes.Clone(good), 0)}
	for _, at := range []int{0, 1, len(good) / 3, len(good) / 2, len(good) - 33, len(good) - 1} {
		bad[fmt.Sprintf("flipped at %d", at)] = flipped(at)
		bad[fmt.Sprintf("cut at %d", at)] = good[:at]
	}
	for name, data := range bad {
		path := filepath.Join(t.TempDir(), "c")
		if err := Receive(path, bytes.NewReader(data), size+100); err == nil {
			t.Errorf("%s: received", name)
		}
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: a file is left (%v)", name, err)
		}
	}
	path := filepath.Join(t.TempDir(), "c")
	if err := Receive(path, bytes.NewReader(good), size-1); !errors.Is(err, artifact.ErrVerification) {
		t.Errorf("more than the limit: %v", err)
	}
	if err := Receive(path, bytes.NewReader(good), size); err != nil {
		t.Fatal(err)
	}
	if err := Receive(path, bytes.NewReader(good), size); !errors.Is(err, fs.ErrExist) {
		t.Errorf("received twice: %v", err)
	}
	if have, err := os.ReadFile(path); err != nil || !bytes.Equal(have, good[1:1+size]) {
		t.Errorf("the file is not what was sent (%v)", err)
	}
}

// A damaged or diverged catalog is not sent.
func TestDamagedCatalogIsNotSent(t *testing.T) {
	t.Parallel()
	m, _ := fullMachine(t)
	m.catalog.damage.report(damaged(errors.New("a bit"), "a row"))
	if err := m.catalog.Send(t.Context(), new(bytes.Buffer)); !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("Send() = %v, want %v", err, artifact.ErrDamaged)
	}
}

// A catalog that is sent during writes is a consistent state, at the index that it reports.
func TestSendIsOnePoint(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	db := replicatetest.NewDatabase(t, "sum.example.org")
	const number = 120
	var ms []replicatetest.Module
	for i := range number {
		path := fmt.Sprintf("example.com/m%d", i)
		ms = append(ms, db.AddModule(path, "v1.0.0", "module "+path+"\n"))
	}
	m := newMachine(t)
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(number)})
	// The writer waits for a copy to begin before every tenth entry, so it cannot outrun the copies.
	writing := make(chan bool)
	go func() {
		defer close(writing)
		for i, mod := range ms {
			if i%10 == 0 {
				writing <- true
			}
			m.apply(PublishCommand{db.Publication(mod, number)}, AuditCommand{Audit{Time: time.Unix(int64(i+1), 0), Actor: "a", Action: "b", Reason: "c"}})
		}
	}()
	points := map[uint64]bool{}
	var dumps []string
	var at []uint64
	for busy := true; busy; {
		select {
		case busy = <-writing:
		default:
		}
		c := New(saved(t, m.catalog), nil)
		if err := c.Open(true); err != nil {
			t.Fatal(err)
		}
		point, err := c.Point(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !points[point.Index] {
			points[point.Index] = true
			dumps, at = append(dumps, dump(t, c)), append(at, point.Index)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if len(points) < 3 {
		t.Errorf("only the points %v were sent: nothing was applied meanwhile", at)
	}
	for i, index := range at {
		again := newMachine(t)
		for _, l := range m.logs[:index] {
			again.Apply(l)
		}
		if want := dump(t, again.catalog); dumps[i] != want {
			t.Errorf("what was sent as of entry %d is not what the log leads to:\n%s\nwant\n%s", index, dumps[i], want)
		}
	}
}

// A restored cluster has one node, so it gets the newest feature level at once.
func TestRefoundRaisesLevel(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.apply(ClusterCommand{"c"})
	if now := levelIn(t, m.catalog); now != firstLevel {
		t.Fatalf("the catalog is of level %d", now)
	}
	path := saved(t, m.catalog)
	if _, _, err := Refound(path, "NODE", "other", nil); err != nil {
		t.Fatal(err)
	}
	c := New(path, nil)
	if err := c.Open(true); err != nil {
		t.Fatal(err)
	}
	if now := levelIn(t, c); now != newestLevel {
		t.Errorf("the level is %d, want %d", now, newestLevel)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}
