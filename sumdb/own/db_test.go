package own

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/replicatetest"
	"modmirror/sumdb/witness"
)

// site is a cluster of one node, on which a test starts several DBs.
type site struct {
	t    *testing.T
	node *replicate.Node
	key  *Key
}

// simulate runs f in simulated time.
func simulate(t *testing.T, f func(*testing.T, *site)) {
	synctest.Test(t, func(t *testing.T) {
		node, err := replicate.Open(t.Context(), replicate.Config{Dir: t.TempDir()})
		check(t, err)
		t.Cleanup(func() { check(t, node.Close()) })
		key, _ := newKey(t)
		f(t, &site{t, node, key})
	})
}

type follower struct{ *replicate.Node }

func (follower) ID() string           { return "follower" }
func (follower) IsActiveLeader() bool { return false }

func (s *site) start(as Node) (db *DB, stop func()) {
	db = New(alone(Config{Catalog: s.node.Own, Node: as, Keys: []*Key{s.key}, Witnesses: witness.New(witness.Config{}),
		Sync: func(context.Context) error { return nil }, Alarm: s.t.Errorf, Log: slog.New(slog.DiscardHandler)}))
	ctx, cancel := context.WithCancel(s.t.Context())
	var g sync.WaitGroup
	g.Go(func() { db.Run(ctx) })
	stop = func() { cancel(); g.Wait() }
	s.t.Cleanup(stop)
	_, err := db.Head(ctx, name)
	check(s.t, err)
	return db, stop
}

// lookup looks up a private version, and returns the simulated time that it took.
func (s *site) lookup(db *DB, minor int) (time.Duration, error) {
	begin := time.Now()
	m := module.Version{Path: "corp.example.com/p", Version: fmt.Sprintf("v1.%d.0", minor)}
	_, err := db.Lookup(s.t.Context(), name, m, true, func(ctx context.Context) (artifact.Record, error) {
		man, err := s.node.Publisher.ProposeManifest(ctx, replicatetest.Private(s.t, m.Path, m.Version, "module corp.example.com/p\n"))
		return man.Record, err
	})
	return time.Since(begin), err
}

func TestFollowerStepsIn(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		_, stopLeader := s.start(s.node)
		db, _ := s.start(follower{s.node})
		for i, want := range []struct {
			by   string
			most time.Duration
		}{{s.node.ID(), 0}, {"follower", 2 * standbyDelay}, {"follower", shortPause}} {
			took, err := s.lookup(db, i)
			check(t, err)
			if head, _ := db.Head(t.Context(), name); head.By != want.by || took > want.most {
				t.Errorf("head %d is by %s after %v, want %+v", i, head.By, took, want)
			}
			stopLeader()
		}
	})
}

func TestPrivateVersionsShareHeads(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		db, _ := s.start(s.node)
		before := db.config.Catalog.Epoch()
		for minor := range 5 {
			_, err := s.node.Publisher.ProposeManifest(t.Context(), replicatetest.Private(t, "corp.example.com/p", fmt.Sprintf("v1.%d.0", minor), "module corp.example.com/p\n"))
			check(t, err)
			synctest.Wait()
		}
		_, err := s.lookup(db, 4)
		if heads := db.config.Catalog.Epoch() - before; err != nil || heads != 2 {
			t.Errorf("five versions took %d heads, want 2: %v", heads, err)
		}
	})
}

func TestWithoutSigner(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		db, stop := s.start(s.node)
		_, err := s.lookup(db, 0)
		check(t, err)
		stop()
		if took, err := s.lookup(db, 1); !errors.Is(err, artifact.ErrUnavailable) || took != headWait {
			t.Errorf("an unsigned record: %v after %v", err, took)
		}
		tile := func(path string, wantSigned bool, want error) {
			t.Helper()
			if _, signed, err := db.Tile(t.Context(), name, "tile/"+path); signed != wantSigned || !errors.Is(err, want) || want != fs.ErrNotExist && errors.Is(err, fs.ErrNotExist) {
				t.Errorf("Tile(%s) = %t, %v, want %t, %v", path, signed, err, wantSigned, want)
			}
		}
		tile("8/0/000.p/1", true, nil)
		tile("8/0/000.p/2", false, nil)
		tile("8/0/0", false, artifact.ErrBadRequest)
		for _, path := range []string{"8/0/000.p/3", "8/data/000", "30/0/000", "8/5/015", "8/7/000.p/1", "8/2305843009213693952/000.p/1", "8/0/" + strings.Repeat("x999/", 5) + "999"} {
			tile(path, false, fs.ErrNotExist)
		}
		db.config.Sync = func(context.Context) error { return artifact.ErrNoQuorum }
		tile("8/0/000.p/3", false, artifact.ErrUnavailable)

		check(t, s.node.Own.Retire(t.Context(), name, "root"))
		tile("8/0/000.p/1", true, nil)
		tile("8/0/000.p/2", false, artifact.ErrPolicy)
		for minor, want := range []error{nil, artifact.ErrPolicy, artifact.ErrPolicy} {
			if took, err := s.lookup(db, minor); !errors.Is(err, want) || took > 0 {
				t.Errorf("version %d of a retired name: %v after %v, want %v", minor, err, took, want)
			}
		}
	})
}
