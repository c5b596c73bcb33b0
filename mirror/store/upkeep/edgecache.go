package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// EdgeCacheConfig configures an [EdgeCache]. All fields but SetAsideDir and Metrics are required.
type EdgeCacheConfig struct {
	Store *store.Store
	Limit int64 // the limit in bytes for stored zips and running downloads
	// Other is the allowance in bytes for files other than zips, such as the catalog. Only usage
	// beyond it counts toward Limit.
	Other int64
	// SetAsideDir is a subdirectory whose size is not measured. Its space is reserved with
	// [EdgeCache.SetAside] instead.
	SetAsideDir string

	// CheckSpace returns an error if the disk has no space for the given number of bytes.
	CheckSpace func(need int64) error
	// MayHold reports whether the edge may keep a version's zip. Epoch returns a counter that
	// increases whenever the results of MayHold may have changed.
	MayHold func(mv module.Version) bool
	Epoch   func() uint64

	Log     *slog.Logger
	Metrics prometheus.Registerer
}

// EdgeCache keeps the zips of an edge below a size limit at all times. A download reserves its size
// before it writes anything, and the least recently used zips are deleted to make it fit. Unlike a
// [ZipCache], it does not check with another host before deleting a zip. The methods of a nil
// EdgeCache do nothing.
//
// For example, the limit is 100 MB, 90 MB are stored, and a running download has reserved 5 MB. A
// new download of 20 MB first deletes 15 MB of old zips. If other downloads or pinned zips leave too
// little space, it waits.
type EdgeCache struct {
	config  EdgeCacheConfig
	zips    *zipList
	dropped prometheus.Counter
	// excess is the number of bytes by which files other than zips exceed their allowance. It
	// reduces the space available for zips.
	excess atomic.Int64
	aside  atomic.Int64   // bytes reserved by SetAside
	listed chan struct{}  // closed once the initial listing of the store is complete
	queue  task.Semaphore // downloads wait here in order, so that small ones cannot starve a large one

	mu      sync.Mutex // guards the fields below; also held to add or remove zips
	pending int64      // number of bytes reserved by running downloads
	oldest  []usedZip  // eviction candidates, least recently used first

	pinMu  sync.Mutex
	pinned map[module.Version]int // guarded by pinMu
}

const (
	roomPoll = 10 * time.Millisecond // how often a waiting download checks for space
	// roomStep limits how much space a download of unknown size reserves at a time.
	roomStep = 1 << 20
	// roomMargin is the upper bound on the disk space that is kept free for the catalog.
	roomMargin = 100 << 20
	// spaceLag is how long it can take for CheckSpace to notice that files were deleted.
	spaceLag = 150 * time.Millisecond
)

// NewEdgeCache returns an EdgeCache. Downloads block until the caller has started Run.
func NewEdgeCache(config EdgeCacheConfig) (*EdgeCache, error) {
	r := &EdgeCache{config: config, zips: newZipList(config.Store, config.Log), listed: make(chan struct{}),
		queue: make(task.Semaphore, 1), pinned: map[module.Version]int{}}
	var err error
	r.dropped, err = registerCache(config.Metrics, r.Status)
	return r, err
}

// Requested marks the zip of mv as recently used.
func (r *EdgeCache) Requested(mv module.Version) {
	if r != nil {
		r.zips.touch(mv)
	}
}

// Pin protects the zip of mv from eviction until unpin is called. The zip need not be stored yet.
func (r *EdgeCache) Pin(mv module.Version) (unpin func()) {
	if r == nil {
		return func() {}
	}
	r.addPins(mv, 1)
	return func() { r.addPins(mv, -1) }
}

func (r *EdgeCache) addPins(mv module.Version, more int) {
	r.pinMu.Lock()
	defer r.pinMu.Unlock()

	r.pinned[mv] += more
	if r.pinned[mv] == 0 {
		delete(r.pinned, mv)
	}
}

func (r *EdgeCache) isPinned(mv module.Version) bool {
	r.pinMu.Lock()
	defer r.pinMu.Unlock()
	return r.pinned[mv] != 0
}

// Status returns the state of the cache. It returns nil if the receiver is nil.
func (r *EdgeCache) Status() *CacheStatus {
	if r == nil {
		return nil
	}
	s := &CacheStatus{Limit: r.config.Limit, Other: r.config.Limit - r.capacity()}
	s.Zips, s.Bytes = r.zips.total()
	return s
}

// Err returns an [artifact.ErrNoSpace] if files other than zips have used up the whole limit.
func (r *EdgeCache) Err() error {
	if r == nil || r.capacity() > 0 {
		return nil
	}
	return fmt.Errorf("%w: the catalog and the other files of this edge have used up its --cache-size; "+
		"its operator must raise that, or delete its data directory", artifact.ErrNoSpace)
}

// capacity returns the part of the limit that zips and downloads may use.
func (r *EdgeCache) capacity() int64 { return r.config.Limit - r.excess.Load() - r.aside.Load() }

// SetAside permanently reserves part of the size limit for [EdgeCacheConfig.SetAsideDir]. Once it
// has succeeded, further calls do nothing.
func (r *EdgeCache) SetAside(size int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.aside.Load() > 0 {
		return nil
	}
	if left := r.capacity() - r.pending - size; left < 0 || !r.shrink(left) {
		return errRoomBusy
	}
	r.aside.Store(size)
	return nil
}

var errRoomBusy = fmt.Errorf("%w: other downloads use all of this edge's --cache-size", artifact.ErrNoSpace)

// Download reserves size bytes, and calls write with the body. If the size is unknown, it is -1,
// and the reservation grows as write reads. write must store or discard the bytes before it returns.
func (r *EdgeCache) Download(ctx context.Context, body io.Reader, size int64, write func(io.Reader) error) error {
	b := &roomBody{room: r, body: body}
	defer b.release()

	if size < 0 {
		size = r.step()
	}
	if err := r.await(ctx, size); err != nil {
		return err
	}
	b.reserved = size

	r.makeDiskSpace(ctx)
	if err := write(b); err != nil {
		return cmp.Or(b.err, err)
	}
	return nil
}

func (r *EdgeCache) step() int64 { return min(roomStep, r.config.Limit/cacheSlack+1) }

// await blocks until it has reserved size bytes.
func (r *EdgeCache) await(ctx context.Context, size int64) error {
	select {
	case <-r.listed:
	case <-ctx.Done():
		return fmt.Errorf("this edge still lists its cache: %w", artifact.ErrUnavailable)
	}

	if !r.queue.Acquire(ctx) {
		return errRoomBusy
	}
	defer r.queue.Release()

	for {
		if size > r.capacity() {
			return cmp.Or(r.Err(), r.tooLarge())
		}
		if r.reserve(size) {
			return nil
		}
		if !artifact.Sleep(ctx, roomPoll) {
			return errRoomBusy
		}
	}
}

func (r *EdgeCache) tooLarge() error {
	return fmt.Errorf("%w: the zip is larger than this edge's --cache-size of %s; its operator must raise that",
		artifact.ErrNoSpace, disk.Size(r.config.Limit))
}

// reserve evicts zips until the given number of bytes fits, and reports whether it reserved them.
func (r *EdgeCache) reserve(size int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := r.capacity() - r.pending - size
	if left < 0 || !r.shrink(left) {
		return false
	}
	r.pending += size
	return true
}

// makeDiskSpace evicts zips if the disk is too full for the running downloads, even though the
// cache is within its size limit.
func (r *EdgeCache) makeDiskSpace(ctx context.Context) {
	r.mu.Lock()
	pending := r.pending
	r.mu.Unlock()

	_, stored := r.zips.total()
	need := pending + min(roomMargin, stored/cacheSlack)
	if stored == 0 || r.config.CheckSpace(need) == nil {
		return
	}

	r.mu.Lock()
	r.shrink(stored - need)
	r.mu.Unlock()
	artifact.Sleep(ctx, spaceLag)
}

// shrink evicts the least recently used zips until their total size is at most goal, and reports
// whether it succeeded. The caller must hold r.mu.
func (r *EdgeCache) shrink(goal int64) bool {
	sorted := false // r.oldest is rebuilt at most once per call
	for {
		if _, bytes := r.zips.total(); bytes <= goal {
			return true
		}

		if len(r.oldest) == 0 && !sorted {
			r.oldest = r.zips.all()
			slices.SortFunc(r.oldest, func(a, b usedZip) int { return cmp.Compare(a.at, b.at) })
			sorted = true
		}
		if len(r.oldest) == 0 {
			return false
		}

		z := r.oldest[0]
		r.oldest = r.oldest[1:]
		isStillUnused := z.used.Load() == z.at
		if isStillUnused && r.zips.has(z.cachedZip) {
			r.drop(z.cachedZip)
		}
	}
}

// drop deletes a zip unless it is pinned or reserved, and reports whether it did. The caller holds
// mu.
func (r *EdgeCache) drop(z *cachedZip) (dropped bool) {
	err := r.config.Store.Erase(z.ref.Digest, func() bool {
		dropped = !r.isPinned(z.module)
		return dropped
	})
	if !dropped || err != nil { // the store reports disk errors itself
		return false
	}

	r.zips.remove(z)
	r.dropped.Inc()
	// If a damaged copy is in quarantine, it no longer needs repair. Usually there is none, so the
	// error is ignored.
	_ = r.config.Store.MarkUnneeded(z.ref.Digest)
	return true
}

// roomBody wraps the body of a download, and reserves more cache space if the body is longer than
// expected.
type roomBody struct {
	room           *EdgeCache
	body           io.Reader
	read, reserved int64
	err            error // set if more space was needed but could not be reserved
}

// Read fails instead of waiting for space, because two growing downloads could wait for each other.
func (b *roomBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.read += int64(n)

	if missing := b.read - b.reserved; missing > 0 {
		b.grow(missing)
	}
	if b.err != nil {
		return 0, b.err
	}
	return n, err
}

// grow extends the reservation by at least the given number of bytes, or sets b.err.
func (b *roomBody) grow(missing int64) {
	more := max(missing, b.room.step())
	more = min(more, b.room.capacity()-b.reserved)

	switch {
	case more < missing:
		b.err = b.room.tooLarge()
	case b.room.reserve(more):
		b.reserved += more
	default:
		b.err = errRoomBusy
	}
}

// release frees the space reserved for the download. If the zip was stored, its actual size now
// counts toward the limit instead.
func (b *roomBody) release() {
	b.room.mu.Lock()
	defer b.room.mu.Unlock()
	b.room.zips.addArrived()
	b.room.pending -= b.reserved
}

// Run keeps the list of stored zips up to date, and deletes those that MayHold rejects, until ctx
// is cancelled. Call it once.
func (r *EdgeCache) Run(ctx context.Context) {
	if r == nil {
		return
	}

	r.relist(ctx, r.zips.load())
	if ctx.Err() != nil {
		return // do not overwrite the saved list with an incomplete one
	}
	close(r.listed)
	defer r.zips.save()

	r.measureOther(ctx)
	epoch := r.config.Epoch()
	clean := r.sweep()

	for listed := time.Now(); artifact.Sleep(ctx, cachePass); {
		// Rescan the store periodically, because other parts of the node also delete blobs.
		if time.Since(listed) >= cacheRelist {
			r.relist(ctx, nil)
			r.zips.save()
			r.measureOther(ctx)
			listed = time.Now()
			clean = false
		}
		if now := r.config.Epoch(); now != epoch || !clean {
			epoch = now
			clean = r.sweep()
		}
	}
}

func (r *EdgeCache) relist(ctx context.Context, used map[uint64]int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.zips.list(ctx, used)
	r.shrink(r.capacity()) // the limit may have been lowered since the last start
}

// sweep deletes the zips that MayHold rejects or that exceed the limit. It returns false if it
// needs to run again.
func (r *EdgeCache) sweep() (clean bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	// A running download may still store a zip that MayHold rejects, in which case we must run
	// again.
	clean = r.pending == 0
	for _, z := range r.zips.all() {
		if !r.config.MayHold(z.module) && !r.drop(z.cachedZip) {
			clean = false
		}
	}
	return r.shrink(max(0, r.capacity()-r.pending)) && clean
}

// measureOther adds up the files that are neither zips nor downloads, and sets r.excess.
func (r *EdgeCache) measureOther(ctx context.Context) {
	dir := r.config.Store.Dir()
	_, zips := r.zips.total()
	var all int64
	_ = filepath.WalkDir(dir+string(filepath.Separator), func(name string, e fs.DirEntry, err error) error {
		if err != nil { // files may be deleted during the walk
			return nil
		}
		if name == filepath.Join(dir, "tmp") || name == filepath.Join(dir, r.config.SetAsideDir) {
			return fs.SkipDir
		}
		if info, err := e.Info(); err == nil && !e.IsDir() {
			all += info.Size()
		}
		return ctx.Err()
	})

	_, zipsAfter := r.zips.total()
	r.excess.Store(max(0, all-max(zips, zipsAfter)-r.config.Other))
}
