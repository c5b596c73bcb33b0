package fetch

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

// The limits of the backlog. At a limit, clients wait for their commits. Without a quorum, further
// artifacts are still served, but are not queued for a commit.
const (
	maxPending       = 4096
	maxPendingMemory = 64 << 20
	maxPendingBytes  = 4 << 30
)

// Backlog describes the verified artifacts that this node has yet to commit.
type Backlog struct {
	Files  int       `json:"files"`
	Bytes  int64     `json:"bytes"`
	Oldest time.Time `json:"oldest,omitzero"` // when the oldest one was fetched
}

// Age returns how long the oldest artifact has waited.
func (b Backlog) Age() time.Duration {
	if b.Files == 0 {
		return 0
	}
	return time.Since(b.Oldest)
}

// pendingItem is an artifact in the backlog.
type pendingItem struct {
	gate.Verified // not trusted if it was read from disk; use checked
	since         time.Time
	saved         bool // whether the item has a file, and so survives a restart

	committing task.Semaphore                // lock; held during a commit
	checked    atomic.Pointer[gate.Verified] // nil until this process has verified the artifact
	claimed    atomic.Bool                   // whether a call of CommitOnce is about to commit it, or is doing so
	noQuorum   atomic.Bool                   // whether a commit has failed for lack of a quorum
}

func newPendingItem(v *gate.Verified) *pendingItem {
	item := &pendingItem{Verified: *v, since: time.Now(), committing: make(task.Semaphore, 1)}
	item.checked.Store(v)
	return item
}

func (item *pendingItem) key() string { return flight.Key(item.Kind, item.Manifest.Module) }

// memory returns the approximate memory use of the item, in bytes.
func (item *pendingItem) memory() int64 {
	return int64(len(item.Small)+len(item.Manifest.Record.Text)) + 2<<10
}

// PendingQueue is the backlog. It protects the blobs of its items from garbage collection.
type PendingQueue struct {
	dir  string // has a file for each saved item
	log  *slog.Logger
	wake task.Signal // makes CommitPending try again now

	commitSlots task.Semaphore // limits the background commits

	mu            sync.Mutex              // guards the fields below
	items         map[string]*pendingItem // by flight key
	memory, bytes int64
}

// OpenPendingQueue reads the backlog that an earlier run has saved in the store's directory.
func OpenPendingQueue(s *store.Store, log *slog.Logger) (*PendingQueue, error) {
	removePendingFiles(s, log)

	p := newPendingQueue(s.Dir(), log)
	if err := p.load(); err != nil {
		return nil, fmt.Errorf("read the backlog of uncommitted files: %w", err)
	}
	return p, nil
}

func newPendingQueue(dataDir string, log *slog.Logger) *PendingQueue {
	return &PendingQueue{
		dir:   filepath.Join(dataDir, "backlog"),
		log:   log,
		wake:  task.NewSignal(),
		items: map[string]*pendingItem{},

		commitSlots: make(task.Semaphore, maxBacklogCommits),
	}
}

func (p *PendingQueue) logOf(item *pendingItem) *slog.Logger {
	return p.log.With("module", item.Manifest.Module.Path, "version", item.Manifest.Module.Version, "kind", item.Kind)
}

// add queues an item unless its artifact is queued already. It returns false if the queue is full.
func (p *PendingQueue) add(item *pendingItem) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.items[item.key()] != nil {
		return true
	}
	if len(p.items) >= maxPending || p.memory+item.memory() > maxPendingMemory || p.bytes+item.Ref.Size > maxPendingBytes {
		return false
	}

	p.items[item.key()] = item
	p.memory += item.memory()
	p.bytes += item.Ref.Size
	p.wake.Notify()
	return true
}

func (p *PendingQueue) get(k artifact.Kind, mv module.Version) *pendingItem {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.items[flight.Key(k, mv)]
}

// all returns the items, oldest first.
func (p *PendingQueue) all() []*pendingItem {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Values(p.items), func(a, b *pendingItem) int { return a.since.Compare(b.since) })
}

// claim claims the unclaimed items and returns them, oldest first.
func (p *PendingQueue) claim() (items []*pendingItem) {
	for _, item := range p.all() {
		if item.claimed.CompareAndSwap(false, true) {
			items = append(items, item)
		}
	}
	return items
}

func (p *PendingQueue) isEmpty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.items) == 0
}

// HasBlob reports whether a blob is waiting for its commit.
func (p *PendingQueue) HasBlob(d artifact.Digest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, item := range p.items {
		if item.Small == nil && item.Ref.Digest == d {
			return true
		}
	}
	return false
}

func (p *PendingQueue) drop(item *pendingItem) {
	if item.saved {
		_ = os.Remove(p.fileOf(item)) // a leftover file only repeats the commit after a restart
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.items[item.key()] == item {
		delete(p.items, item.key())
		p.memory -= item.memory()
		p.bytes -= item.Ref.Size
	}
}

// Backlog returns the state of this node's backlog.
func (f *Fetcher) Backlog() (b Backlog) {
	for _, item := range slices.Backward(f.pending.all()) {
		b.Files++
		b.Bytes += item.Ref.Size
		b.Oldest = item.since
	}
	return b
}

func (f *Fetcher) registerBacklog(registry prometheus.Registerer) error {
	var set metric.Set
	backlog := metric.OnScrape(&set, func() (Backlog, bool) { return f.Backlog(), true })
	backlog.Gauge("modmirror_mirror_backlog_files", "Verified artifacts that this node has yet to commit.",
		func(b Backlog) float64 { return float64(b.Files) })
	backlog.Gauge("modmirror_mirror_backlog_bytes", "Size of the artifacts that this node has yet to commit.",
		func(b Backlog) float64 { return float64(b.Bytes) })
	backlog.Gauge("modmirror_mirror_backlog_age_seconds", "Age of the oldest artifact that this node has yet to commit.",
		func(b Backlog) float64 { return b.Age().Seconds() })
	return set.Register(registry)
}

const backlogFormat = 1

// backlogFile is the file of a saved item. A blob is in the store, and not in this file.
type backlogFile struct {
	Format   int       `json:"format"`
	Since    time.Time `json:"since"`
	Manifest []byte    `json:"manifest"`
	Kind     uint8     `json:"kind"`
	Digest   string    `json:"digest"`
	Size     int64     `json:"size"`
	Small    []byte    `json:"small"`
}

func (p *PendingQueue) fileOf(item *pendingItem) string {
	return filepath.Join(p.dir, artifact.RefOf([]byte(item.key())).Digest.String()+".json")
}

var errBacklogFull = errors.New("the backlog is full")

// save makes an item durable, and queues it.
func (p *PendingQueue) save(item *pendingItem) error {
	manifest, err := item.Manifest.AppendBinary(nil)
	if err != nil {
		return err
	}
	file := backlogFile{
		Format:   backlogFormat,
		Since:    item.since,
		Manifest: manifest,
		Kind:     uint8(item.Kind),
		Digest:   item.Ref.Digest.String(),
		Size:     item.Ref.Size,
		Small:    item.Small,
	}

	if _, err := os.Stat(p.dir); err != nil {
		if err := disk.MakeDir(p.dir, disk.SyncDir); err != nil {
			return err
		}
	}
	if err := disk.ReplaceJSON(p.fileOf(item), file); err != nil {
		return err
	}

	item.saved = true
	if !p.add(item) {
		p.drop(item)
		return errBacklogFull
	}
	return nil
}

// load queues the items that the last run has saved. They are verified again before their first use.
func (p *PendingQueue) load() error {
	entries, err := os.ReadDir(p.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, e := range entries {
		name := filepath.Join(p.dir, e.Name())
		item, err := readBacklogFile(name)
		if err != nil || name != p.fileOf(item) || !p.add(item) {
			p.log.Warn("removed an unusable file from the backlog; its artifact is fetched again on request",
				"file", name, "err", errors.Join(err, os.Remove(name)))
		}
	}
	return nil
}

func readBacklogFile(name string) (_ *pendingItem, err error) {
	var file backlogFile
	if _, err := disk.ReadJSON(name, &file); err != nil {
		return nil, err
	}

	item := &pendingItem{since: file.Since, saved: true, committing: make(task.Semaphore, 1)}
	item.Kind, item.Ref.Size, item.Small = artifact.Kind(file.Kind), file.Size, file.Small
	if file.Format != backlogFormat || item.Kind.IsBlob(file.Size) != (file.Small == nil) {
		return nil, errors.New("unknown format")
	}
	if item.Ref.Digest, err = artifact.ParseDigest(file.Digest); err != nil {
		return nil, err
	}
	return item, item.Manifest.UnmarshalBinary(file.Manifest)
}
