package upkeep

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

// cacheRig is a ZipCache of 3,500 bytes with a fake origin. Zips are named by one letter.
type cacheRig struct {
	t     *testing.T
	store *store.Store
	cache *ZipCache
	stop  func()
	refs  map[string]artifact.Ref

	mu       sync.Mutex // guards the fields below
	lacks    string     // Has is false for these
	faulty   string     // Verify fails for these
	down     error
	onVerify func()
	requests int
}

func withCache(t *testing.T, test func(r *cacheRig)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, err := store.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		r := &cacheRig{t: t, store: s, refs: map[string]artifact.Ref{}}
		r.start()
		defer func() { r.stop() }()
		test(r)
	})
}

func (r *cacheRig) start() {
	c, err := NewZipCache(ZipCacheConfig{Store: r.store, Limit: 3500, Origin: r, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() { c.Run(ctx) })
	r.cache, r.stop = c, func() { cancel(); running.Wait() }
	synctest.Wait()
}

func (r *cacheRig) set(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *cacheRig) Has(_ context.Context, mv module.Version, _ artifact.Ref) (has bool) {
	r.set(func() { has = !strings.Contains(r.lacks, mv.Path) })
	return has
}

func (r *cacheRig) Ready(context.Context) (err error) {
	r.set(func() { err = r.down; r.requests++ })
	return err
}

func (r *cacheRig) Verify(_ context.Context, mv module.Version, _ artifact.Ref) (err error) {
	r.set(func() {
		if r.requests++; r.onVerify != nil {
			r.onVerify()
		}
		if strings.Contains(r.faulty, mv.Path) {
			err = fs.ErrNotExist
		}
	})
	return err
}

// add stores zips, one after the other.
func (r *cacheRig) add(names string, size int) {
	for name := range strings.SplitSeq(names, "") {
		b := make([]byte, size)
		copy(b, "PK\x03\x04")
		copy(b[30:], name+"@v1.0.0/go.mod")
		d, err := r.store.Create(int64(size))
		if err == nil {
			_, _ = d.Write(b) // Commit returns its error
			r.refs[name], err = d.Commit()
		}
		if err != nil {
			r.t.Fatal(err)
		}
		time.Sleep(2 * cachePass)
	}
}

func (r *cacheRig) use(name string) { r.cache.Requested(module.Version{Path: name, Version: "v1.0.0"}) }

// want checks the stored zips and the status, once the cache had time for its work.
func (r *cacheRig) want(names, over string) {
	r.t.Helper()
	time.Sleep(2 * cacheRecheck)
	synctest.Wait()
	var have []string
	var bytes int64
	for name, ref := range r.refs {
		if r.store.Has(ref) {
			have, bytes = append(have, name), bytes+ref.Size
		}
	}
	slices.Sort(have)
	want := CacheStatus{Limit: 3500, Bytes: bytes, Zips: len(have), Over: over}
	if got := *r.cache.Status(); strings.Join(have, "") != names || got != want {
		r.t.Errorf("the cache has %q and says %+v, want %q and %+v", have, got, names, want)
	}
}

func TestCacheDropsLeastRecentlyUsed(t *testing.T) {
	withCache(t, func(r *cacheRig) {
		r.add("abc", 1000)
		r.want("abc", "")
		if r.set(func() {}); r.requests != 0 {
			r.t.Errorf("a cache within its size made %d requests", r.requests)
		}
		r.use("a")
		r.use("z") // unknown versions take no memory
		r.add("d", 1000)
		r.want("acd", "")

		r.use("c")
		r.stop()
		r.start()
		r.add("ef", 1000)
		r.want("cef", "")
		if n := len(r.cache.zips.byVersion); n != 3 {
			r.t.Errorf("the cache remembers %d versions of 3", n)
		}
	})
}

func TestCacheKeepsLastCopies(t *testing.T) {
	withCache(t, func(r *cacheRig) {
		r.set(func() { r.lacks, r.faulty = "ab", "cd" })
		r.add("abcde", 1000)
		r.want("abcd", overUnconfirmed)
		r.set(func() { r.lacks, r.faulty, r.down = "", "", artifact.ErrUnavailable })
		r.want("abcd", overOutage)
		r.set(func() { r.down, r.onVerify = nil, func() { r.lacks = "abcd" } })
		r.want("abcd", overUnconfirmed)
		r.set(func() { r.lacks, r.onVerify = "", nil })
		r.want("bcd", "")
	})
}

func TestCacheKeepsZipsInUse(t *testing.T) {
	withCache(t, func(r *cacheRig) {
		r.add("abc", 1000)
		release := r.store.Reserve(r.refs["a"].Digest)
		reading, err := r.store.Open(r.refs["b"])
		if err != nil {
			r.t.Fatal(err)
		}
		defer reading.Close()
		r.add("d", 1000)
		r.want("acd", "")
		if b, err := io.ReadAll(reading); err != nil || artifact.RefOf(b) != r.refs["b"] {
			r.t.Errorf("a running read got %d bytes: %v", len(b), err)
		}
		release()
		r.set(func() { r.onVerify = func() { r.use("a") } })
		r.add("e", 1000)
		r.want("ade", "")
	})
}

func TestCacheAndLargerZip(t *testing.T) {
	withCache(t, func(r *cacheRig) {
		r.add("ab", 1000)
		r.add("x", 9000)
		for range 20 {
			r.use("x")
			time.Sleep(cacheGrace / 2)
		}
		if !r.store.Has(r.refs["x"]) {
			r.t.Error("a zip was dropped while clients ask for it")
		}
		r.want("ab", "")
	})
}

// The eraser deletes the zips that --max-size or a removal drops.
func TestCacheForgetsErasedZips(t *testing.T) {
	withCache(t, func(r *cacheRig) {
		r.add("abc", 1000)
		if err := r.store.Remove(r.refs["c"].Digest); err != nil {
			r.t.Fatal(err)
		}
		time.Sleep(cacheRelist)
		r.add("d", 1000)
		r.want("abd", "")
	})
}

// The next start would report the damage again, and pull the zip.
func TestDroppedZipStaysRepaired(t *testing.T) {
	withCache(t, func(r *cacheRig) {
		r.add("a", 1000)
		d := r.refs["a"].Digest
		path := filepath.Join(r.store.Dir(), "blobs", "sha256", d.String()[:2], d.String())
		if err := errors.Join(os.Remove(path), os.WriteFile(path, []byte("other bytes"), 0o666)); err != nil {
			r.t.Fatal(err)
		}
		if damage, err := r.store.Condemn(r.t.Context(), d, "test"); damage != store.WrongBytes || err != nil {
			r.t.Fatalf("Condemn = %q, %v", damage, err)
		}
		r.add("abcd", 1000)
		r.want("bcd", "")
		if list, err := r.store.Damaged(); err != nil || len(list) != 1 || !list[0].Unneeded {
			r.t.Errorf("Damaged = %+v, %v; want one blob that needs no repair", list, err)
		}
	})
}
