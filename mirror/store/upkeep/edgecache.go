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

// EdgeCacheConfig configures a [Room]. All fields but Apart and Metrics are required.
type EdgeCacheConfig struct {
	Store       *store.Store
	Limit       int64  // the limit in bytes for stored zips and running downloads
	Other       int64  // other files of the data directory count toward Limit only above this size
	SetAsideDir string // a subdirectory that is not measured, because it gets its bytes from SetAside

	// CheckSpace returns an error if the disk has no space for need more bytes.
	CheckSpace func(need int64) error
	// MayHold reports whether the zip of a version may stay. Epoch rises when its answer may have
	// changed.
	MayHold func(mv module.Version) bool
	Epoch   func() uint64

	Log     *slog.Logger
	Metrics prometheus.Registerer
}

// EdgeCache keeps the zips of an edge below a size limit at every moment. A download reserves its size
// before it writes a byte, and the least recently used zips are deleted to make it fit. Unlike a
// [ZipCache], it asks no other host before it deletes a zip. The methods of a nil Room do nothing.
//
// For example, the limit is 100 MB, 90 MB are stored, and a running download has reserved 5 MB. A
// new download of 20 MB first deletes 15 MB of old zips. If other downloads or pinned zips leave too
// little space, it waits.
type EdgeCache struct {
	config  EdgeCacheConfig
	zips    *zipList
	dropped prometheus.Counter
	excess  atomic.Int64   // bytes by which the other files exceed RoomConfig.Other
	aside   atomic.Int64   // bytes that SetAside has taken
	listed  chan struct{}  // closed when zips has all stored zips
	queue   task.Semaphore // downloads wait here in order, so that small ones cannot starve a large one

	mu      sync.Mutex // guards the fields below, and every addition to zips or removal from it
	pending int64      // the bytes that running downloads have reserved
	oldest  []usedZip  // the next candidates for a drop

	pinMu  sync.Mutex
	pinned map[module.Version]int // guarded by pinMu
}

const (
	roomPoll   = 10 * time.Millisecond  // how often a waiting download tries to reserve its size
	roomStep   = 1 << 20                // a download of unknown size reserves in steps of at most this size
	roomMargin = 100 << 20              // at most this much disk space is kept free for the catalog
	spaceLag   = 150 * time.Millisecond // the time until RoomConfig.CheckSpace sees a deletion
)

// NewEdgeCache returns a Room. Downloads wait until the caller has started Run.
func NewEdgeCache(config EdgeCacheConfig) (*EdgeCache, error) {
	r := &EdgeCache{config: config, zips: newZipList(config.Store, config.Log), listed: make(chan struct{}),
		queue: make(task.Semaphore, 1), pinned: map[module.Version]int{}}
	var err error
	r.dropped, err = registerCache(config.Metrics, r.Status)
	return r, err
}

// Requested notes that a client gets the zip of mv.
func (r *EdgeCache) Requested(mv module.Version) {
	if r != nil {
		r.zips.touch(mv)
	}
}

// Pin keeps the zip of mv from being dropped for a download until unpin is called. The zip need
// not be stored yet.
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

// Status returns the state of the cache, or nil.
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

// SetAside gives size bytes of the limit to RoomConfig.Apart for the life of the Room. After a
// success, further calls do nothing.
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

// reserve drops zips until size more bytes fit, and reports whether it has reserved them.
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

// makeDiskSpace drops zips if the disk would fill up before the limit is reached.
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

// shrink drops the least recently used zips, and reports whether the rest has at most goal bytes.
// The caller holds mu.
func (r *EdgeCache) shrink(goal int64) bool {
	sorted := false // the candidates are listed again at most once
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
	if !dropped || err != nil { // the store reports a fault of the disk
		return false
	}

	r.zips.remove(z)
	r.dropped.Inc()
	_ = r.config.Store.MarkUnneeded(z.ref.Digest) // forgets a damaged copy, which most zips do not have
	return true
}

// roomBody is the body of a download. It reserves more bytes if it is longer than expected.
type roomBody struct {
	room           *EdgeCache
	body           io.Reader
	read, reserved int64
	err            error // why no more bytes could be reserved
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

// grow reserves at least missing more bytes, or sets b.err.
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

// release ends the reservation, and counts the stored zip instead.
func (b *roomBody) release() {
	b.room.mu.Lock()
	defer b.room.mu.Unlock()
	b.room.zips.addArrived()
	b.room.pending -= b.reserved
}

// Run lists the stored zips, and drops those that may not stay, until ctx ends. Call it once.
func (r *EdgeCache) Run(ctx context.Context) {
	if r == nil {
		return
	}

	r.relist(ctx, r.zips.load())
	if ctx.Err() != nil {
		return // saving a part of the list would lose the rest
	}
	close(r.listed)
	defer r.zips.save()

	r.measureOther(ctx)
	epoch := r.config.Epoch()
	clean := r.sweep()

	for listed := time.Now(); artifact.Sleep(ctx, cachePass); {
		if time.Since(listed) >= cacheRelist { // other parts of the node remove blobs too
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
	r.shrink(r.capacity()) // the limit may be lower than in the last process
}

// sweep drops the zips that may not stay or do not fit. It reports whether nothing is left to do.
func (r *EdgeCache) sweep() (clean bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	clean = r.pending == 0 // a running download may add a zip that may not stay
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
		if err != nil { // files come and go meanwhile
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
