package sumdb

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// open opens a DB with a store in a temporary directory, unless c names one, and closes it with the test.
func open(t testing.TB, c Config) *DB {
	t.Helper()
	if c.Tiles == nil {
		c.Tiles = openTiles(t, t.TempDir())
	}
	if c.Peers == nil {
		c.Peers = func() []Source { return nil }
	}
	if c.MayAsk == nil {
		c.MayAsk = func(string) error { return nil }
	}
	db, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

func openTiles(t testing.TB, dir string) *TileStore {
	t.Helper()
	s, err := OpenTiles(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// lab is a test database, a catalog, a store and a DB on top of them.
type lab struct {
	*DB
	src   *sumdbtest.Database
	cat   *sumdbtest.Catalog
	tiles *TileStore
}

// newLab returns a lab whose database has size records and is the DB's Direct source. change, if
// not nil, edits the Config.
func newLab(t testing.TB, size int, change func(*Config)) *lab {
	t.Helper()
	src := sumdbtest.New("sum.example.com")
	src.Grow(size)
	l := &lab{src: src, cat: sumdbtest.NewCatalog(src.Key()), tiles: openTiles(t, t.TempDir())}
	l.DB = l.reopen(t, func(c *Config) {
		c.Direct = src
		if change != nil {
			change(c)
		}
	})
	return l
}

// reopen opens another DB on the lab's catalog and store. It has no source unless change sets one.
func (l *lab) reopen(t testing.TB, change func(*Config)) *DB {
	t.Helper()
	c := Config{Key: l.src.Key(), Catalog: l.cat, Tiles: l.tiles, LookupBudget: 10 * time.Second}
	change(&c)
	return open(t, c)
}

// add logs a record for path@version with unique sums.
func (l *lab) add(m module.Version) { add(l.src, m) }

func add(d *sumdbtest.Database, m module.Version) {
	d.Add(m, sumdbtest.Sum(m.String()), sumdbtest.Sum(m.String()+"/go.mod"))
}

// want fails the test unless db has the record of m with the sums that add gave it. It returns the record.
func want(t testing.TB, db *DB, m module.Version) artifact.Record {
	t.Helper()
	r, err := db.Record(t.Context(), m)
	if err != nil {
		t.Fatalf("Record(%s): %v", m, err)
	}
	zip, mod, err := r.Sums(m)
	if err != nil || zip != sumdbtest.Sum(m.String()) || mod != sumdbtest.Sum(m.String()+"/go.mod") {
		t.Fatalf("sums of %s = %s, %s, %v", m, zip, mod, err)
	}
	return r
}

// ServeHTTP and ServePeer answer a request whose path lacks the prefix /sumdb/<name>.
func (db *DB) ServeHTTP(w http.ResponseWriter, r *http.Request) { db.server.serve(w, r, r.URL.Path) }

func (db *DB) ServePeer(w http.ResponseWriter, r *http.Request) {
	db.server.servePeer(w, r, r.URL.Path)
}

// ahead returns the size of the newest head that is not committed yet, or 0.
func (db *DB) ahead(s Status) int64 {
	h, _ := db.history.pending.newestAbove(s.Size)
	return h.N
}

// get asks h for path with GET.
func get(t testing.TB, h http.Handler, path string) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil).WithContext(t.Context()))
	return w
}

// drain checks every queued head, as Run would.
func drain(t testing.TB, db *DB) (outcomes []string) {
	t.Helper()
	for {
		select {
		case h := <-db.forkWatch.queue:
			o, err := db.forkWatch.check(t.Context(), h)
			if err != nil {
				o += ": " + err.Error()
			}
			outcomes = append(outcomes, o)
		default:
			return outcomes
		}
	}
}

// newGoClient returns a go command that has seen the given head, and has an empty cache.
func newGoClient(t testing.TB, h http.Handler, key string, head []byte) *sumdbtest.Client {
	return &sumdbtest.Client{T: t, Key: key, Get: getFrom(h), Head: head, Cache: map[string][]byte{}}
}

// getFrom returns a function that sends a client's requests to h.
func getFrom(h http.Handler) func(path string) ([]byte, error) {
	return func(path string) ([]byte, error) {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != http.StatusOK {
			return nil, fmt.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
		return w.Body.Bytes(), nil
	}
}

// wantLines fails the test unless a run of the go command verifies m.
func wantLines(t testing.TB, c *sumdbtest.Client, m module.Version) {
	t.Helper()
	lines, err := c.Lookup(m)
	if err != nil {
		t.Fatalf("go client: %s: %v", m, err)
	}
	if len(lines) != 2 || !strings.HasPrefix(lines[0], m.Path+" "+m.Version+" h1:") || !strings.HasPrefix(lines[1], m.Path+" "+m.Version+"/go.mod h1:") {
		t.Fatalf("go client: %s has lines %q", m, lines)
	}
}

func mv(s string) module.Version {
	p, v, _ := strings.Cut(s, "@")
	return module.Version{Path: p, Version: v}
}

// background runs db.Run until the test ends.
func background(t testing.TB, db *DB) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- db.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

// lockedBuffer is a log buffer that is safe for concurrent writes.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func recordHash(text string) []byte {
	h := tlog.RecordHash([]byte(text))
	return h[:]
}

// tileAt returns the full tile n of a level.
func tileAt(level int, n int64) tlog.Tile {
	return tlog.Tile{H: tileHeight, L: level, N: n, W: tileWidth}
}

func tileAtW(level int, n int64, width int) tlog.Tile {
	return tlog.Tile{H: tileHeight, L: level, N: n, W: width}
}
