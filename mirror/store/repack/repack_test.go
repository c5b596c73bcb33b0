package repack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// rig is a Cache over a store of zips that have one size.
type rig struct {
	*Cache
	t         *testing.T
	store     string
	settings  Settings
	manifests map[module.Version]artifact.Manifest
	size      int64         // of each repacked zip
	opened    atomic.Int64  // originals
	spare     atomic.Int64  // bytes of the disk, with the cache's own
	hold      chan struct{} // if not nil, OpenZip waits until it is closed
}

func version(i int) module.Version {
	return module.Version{Path: lib.Path, Version: fmt.Sprintf("v1.%d.0", 100+i)}
}

// newRig returns a cache with room for some zips, of which the store has stored.
func newRig(t *testing.T, room int64, stored int) *rig {
	g := &rig{t: t, store: t.TempDir(), manifests: map[module.Version]artifact.Manifest{}}
	for i := range stored {
		mv := version(i)
		b := mirrortest.RawZip("", mirrortest.Entry{Name: mv.String() + "/a.go", Data: source})
		g.manifests[mv] = artifact.Manifest{Module: mv, Zip: artifact.RefOf(b), ZipSum: mirrortest.ZipSum(b)}
		g.write(filepath.Join(g.store, mv.Version), b)
		g.size = int64(endLen + headersLen + 2*len(mv.String()+"/a.go") + len(source))
	}
	g.spare.Store(1 << 40)
	g.settings = Settings{Dir: filepath.Join(t.TempDir(), "cache"), Limit: room * g.size,
		Spare: func() int64 { return g.spare.Load() - g.Bytes() }}
	g.start()
	return g
}

func (g *rig) start() {
	g.Cache = New(Config{Settings: g.settings, Log: slog.New(slog.DiscardHandler),
		IsLocal:  func(artifact.Ref) bool { return true },
		Manifest: func(_ context.Context, mv module.Version) (artifact.Manifest, error) { return g.manifests[mv], nil },
		OpenZip: func(_ context.Context, man artifact.Manifest) (*os.File, error) {
			if g.opened.Add(1); g.hold != nil {
				<-g.hold
			}
			return os.Open(filepath.Join(g.store, man.Module.Version))
		}})
	g.t.Cleanup(g.Close)
}

func (g *rig) write(name string, b []byte) {
	g.t.Helper()
	if err := os.WriteFile(name, b, 0o600); err != nil {
		g.t.Fatal(err)
	}
}

func (g *rig) get(i int) (string, error) {
	z, err := g.Open(g.t.Context(), version(i), g.manifests[version(i)].Zip.Digest)
	if err != nil {
		return "", err
	}
	defer z.File.Close()
	b, err := io.ReadAll(z.File)
	return string(b), err
}

// want gets a zip, and checks how many originals have been opened so far.
func (g *rig) want(i int, opened int64) {
	g.t.Helper()
	b, err := g.get(i)
	if err != nil || mirrortest.ZipSum([]byte(b)) != g.manifests[version(i)].ZipSum || g.opened.Load() != opened {
		g.t.Errorf("zip %d: %v, after %d repackings; want its files after %d", i, err, g.opened.Load(), opened)
	}
}

func (g *rig) wantFiles(n int) []string {
	g.t.Helper()
	files, _ := filepath.Glob(filepath.Join(g.settings.Dir, "*"))
	if len(files) != n || g.Bytes() != int64(n)*g.size {
		g.t.Fatalf("the cache counts %d bytes, and has %q; want %d files of %d", g.Bytes(), files, n, g.size)
	}
	return files
}

func TestLimitAndRestart(t *testing.T) {
	t.Parallel()
	g := newRig(t, 2, 3)
	g.want(0, 1)
	g.want(1, 2)
	g.want(0, 2)
	g.want(2, 3) // drops 1
	g.wantFiles(2)
	g.write(filepath.Join(g.settings.Dir, "zip.tmp-1"), []byte("left by a crash"))
	g.start()
	g.wantFiles(2)
	g.want(0, 3)
	g.want(2, 3)
	g.settings.Limit = 0
	g.start()
	g.wantFiles(0)
	if _, err := g.get(0); err == nil || g.opened.Load() != 3 {
		t.Errorf("without a cache: %v, after %d repackings", err, g.opened.Load())
	}
}

func TestDamagedFileIsMadeAgain(t *testing.T) {
	t.Parallel()
	flip := func(b string) string { return strings.Replace(b, "package", "pockage", 1) }
	for name, c := range map[string]struct {
		edit func(string) string
		then func(g *rig, file string, modified time.Time) error
	}{
		"modified": {flip, func(_ *rig, file string, at time.Time) error { return os.Chtimes(file, at, at.Add(time.Second)) }},
		"silent rot": {flip, func(_ *rig, file string, at time.Time) error {
			time.Sleep(recheckAfter)
			return os.Chtimes(file, at, at)
		}},
		"zeros after a crash": {func(b string) string { return string(make([]byte, len(b))) },
			func(g *rig, _ string, _ time.Time) error { g.start(); return nil }},
		"half": {func(b string) string { return b[:len(b)/2] },
			func(_ *rig, file string, at time.Time) error { return os.Chtimes(file, at, at) }},
		"deleted": {flip, func(g *rig, _ string, _ time.Time) error { return os.RemoveAll(g.settings.Dir) }},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t, 2, 1)
			good, _ := g.get(0)
			file := g.wantFiles(1)[0]
			info, _ := os.Stat(file)
			g.write(file, []byte(c.edit(good)))
			if err := c.then(g, file, info.ModTime()); err != nil {
				t.Fatal(err)
			}
			if got, err := g.get(0); got != good {
				t.Errorf("%s: other bytes were served (%v)", name, err)
			}
			g.wantFiles(1)
		})
	}
}

func TestOtherFilesThanTheRecordsAreNotServed(t *testing.T) {
	t.Parallel()
	g := newRig(t, 2, 1)
	other := mirrortest.RawZip("", mirrortest.Entry{Name: version(0).String() + "/b.go", Data: source})
	g.write(filepath.Join(g.store, version(0).Version), other)
	for range 2 {
		if _, err := g.get(0); !errors.Is(err, artifact.ErrDamaged) || g.opened.Load() != 1 {
			t.Errorf("Open: %v, after %d repackings; want damage, found once", err, g.opened.Load())
		}
	}
	g.wantFiles(0)
}

func TestRepackingsAreJoinedAndBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slots := max(2, runtime.GOMAXPROCS(0)/2)
		g := newRig(t, 1000, slots+2)
		g.hold = make(chan struct{})
		var clients sync.WaitGroup
		for i := range 3 * len(g.manifests) {
			clients.Go(func() {
				if _, err := g.get(i / 3); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		if n := g.opened.Load(); n != int64(slots) {
			t.Errorf("%d repackings run, want %d", n, slots)
		}
		busy := !g.IsIdle()
		close(g.hold)
		clients.Wait()
		if !busy || !g.IsIdle() {
			t.Errorf("busy during the repackings: %v; idle after them: %v", busy, g.IsIdle())
		}
		g.want(0, int64(slots+2))
	})
}

func TestRemovalErases(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, 9, 3)
		g.want(0, 1)
		g.want(1, 2)
		g.start() // the version of a file is known after a restart
		g.hold = make(chan struct{})
		go func() { _, _ = g.get(2) }()
		synctest.Wait()
		capitals := module.Version{Path: "example.com/LIB", Version: version(0).Version}
		if left, err := g.Erase(t.Context(), []artifact.Removal{{Module: capitals}, {Module: version(2)}}); left != 0 || err != nil {
			t.Errorf("Erase = %d, %v", left, err)
		}
		close(g.hold)
		synctest.Wait()
		g.wantFiles(1)
		g.want(1, 3)
		_, _ = g.Erase(t.Context(), nil) // the removals are undone
		g.want(2, 4)
	})
}

func TestAheadAndLowDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, 9, 3)
		go g.Run(t.Context())
		for _, i := range []int{0, 0, 77, 1} { // 77 is not stored
			g.Expect(version(i))
		}
		synctest.Wait()
		g.wantFiles(2)
		g.spare.Store(g.size)
		time.Sleep(trimEvery + time.Second)
		g.wantFiles(1)
		g.want(1, 2)
		if _, err := g.get(2); !errors.Is(err, errNoSpace) {
			t.Errorf("on a low disk: %v, want %v", err, errNoSpace)
		}
		g.spare.Store(1 << 40)
		g.want(2, 4)
	})
}
