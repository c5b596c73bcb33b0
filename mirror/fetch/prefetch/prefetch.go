// Package prefetch fetches artifacts before a client asks for them. Metrics call it look-ahead.
//
// A go command that loads a module graph asks for few go.mod files at a time, and waits for each.
// The mirror knows the requirements of a go.mod as soon as it has verified it, and fetches them
// together. Infos, zips and further go.mod files are fetched when a [Run] finds a pattern
// in a client's requests.
//
// Prefetching follows graph pruning (go.dev/ref/mod#graph-pruning). The go command does not read
// the requirements' go.mod files of a go.mod that says go 1.17 or later, so they are not fetched.
// It does read those of an older go.mod. It also reads those of a newer one that it reaches
// through an older one, but that is rare (1 of 27 in a measured graph) and left to the client.
//
// Prefetching delays no client. It has its own few slots, pauses while clients fetch much, and
// drops its queue when clients stop asking. Its files pass the gate like all others, and a client
// that asks for one joins its fetch. Errors are not remembered.
package prefetch

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch"
)

const (
	maxFetches = 16               // concurrent fetches
	maxQueued  = 2048             // files in the queue; more are dropped
	idleAfter  = 10 * time.Second // the queue is dropped after this time without a client's request
	namesBytes = 3 << 20          // for each of Prefetcher.seen and demand.requested
	maxRuns    = 32               // clients whose requests are followed at a time
	maxParses  = 64               // go.mod files that are being parsed or wait; more are ignored
)

// Config configures a Prefetcher.
type Config struct {
	Fetch   func(fetch.Ahead) ([]byte, artifact.Outcome, error) // [fetch.Fetcher.FetchAhead]
	Flights *flight.Group
	Private *private.List         // nil: all modules are public
	Metrics prometheus.Registerer // nil: none
	Off     bool                  // fetch nothing
}

// Prefetcher follows the requests of clients. It is safe for concurrent use.
type Prefetcher struct {
	config  Config
	demand  *demand
	results *prometheus.CounterVec
	slots   task.Semaphore           // flights need slots; dispatch starts no more than fit
	seen    *lru.Cache[string, bool] // recently queued files
	runs    *lru.Cache[string, *Run] // by client

	parses  task.Semaphore // a slot for each go.mod that is being parsed or waits
	parsing sync.Mutex     // limits parsing to one processor

	mu      sync.Mutex // guards queue, active and running.Add
	queue   []queued
	active  int // running fetches
	running sync.WaitGroup

	open context.Context // ends with Stop
	stop context.CancelFunc
}

type queued struct {
	File
	inGraph bool // a go.mod whose requirements the client will follow
}

// New returns a Prefetcher. The caller must call Stop and then Wait.
func New(c Config) *Prefetcher {
	var metrics metric.Set
	results := metrics.CounterVec("modmirror_mirror_look_ahead_total",
		"Infos, go.mod files and zips queued for look-ahead, by result. "+
			"A fetched file is later also counted as useful or useless.", "end")
	for _, result := range []string{"fetched", "held", "failed", "dropped", "useful", "useless"} {
		results.WithLabelValues(result)
	}
	metrics.MustRegister(c.Metrics)

	p := &Prefetcher{
		config:  c,
		demand:  newDemand(results),
		results: results,
		slots:   make(task.Semaphore, maxFetches),
		parses:  make(task.Semaphore, maxParses),
		seen:    lru.New[string, bool](namesBytes),
		runs:    lru.New[string, *Run](maxRuns * maxRunBytes),
	}
	p.open, p.stop = context.WithCancel(context.Background())
	return p
}

// CacheSizes returns a function for each cache that reports its bytes, by its name in the metrics.
func (p *Prefetcher) CacheSizes() map[string]func() int64 {
	if p.config.Off {
		return nil
	}
	return map[string]func() int64{"asked": p.demand.requested.Bytes, "ahead": p.seen.Bytes}
}

// Asked notes a client's request, and queues the files that will probably follow. It returns the
// client's run for Served. A run begins with a file that had to be fetched, so the result is nil
// while the mirror has all files.
func (p *Prefetcher) Asked(ctx context.Context, f File, published bool) *Run {
	if p.config.Off {
		return nil
	}

	useful := p.demand.noteRequest(f)
	run := p.runOf(fairshare.Client(ctx), useful || !published)
	if run == nil {
		return nil
	}

	var files []queued
	for _, next := range run.Asked(f) {
		if p.isNew(next) {
			files = append(files, queued{File: next})
		}
	}

	p.enqueue(files)
	p.dispatch()
	return run
}

// runOf returns the run of a client, or nil. With renew, it begins or extends the run.
func (p *Prefetcher) runOf(client string, renew bool) *Run {
	p.mu.Lock()
	defer p.mu.Unlock()

	run, ok := p.runs.Get(client)
	if renew {
		if !ok {
			run = new(Run)
		}
		p.runs.Put(client, run, maxRunBytes, idleAfter)
	}
	return run
}

// mayFetch reports whether mv is public and valid. A go.mod can require versions that no request
// can name.
func (p *Prefetcher) mayFetch(mv module.Version) bool {
	return module.Check(mv.Path, mv.Version) == nil && artifact.IsCanonical(mv) &&
		artifact.HasPublicHost(mv.Path) && !p.config.Private.IsHidden(mv.Path)
}

// isNew reports whether f may be fetched and was not queued recently.
func (p *Prefetcher) isNew(f File) bool {
	_, seen := p.seen.Get(keyOf(f))
	return !seen && p.mayFetch(f.Module)
}

// Served queues the requirements of a go.mod that the client of run gets. It does not block. It
// skips a private go.mod, whose requirements may be private without matching an entry.
func (p *Prefetcher) Served(run *Run, mv module.Version, goMod []byte) {
	if run == nil || !p.mayFetch(mv) {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open.Err() != nil {
		return
	}
	if !p.parses.TryAcquire() {
		p.countDropped(1)
		return
	}

	p.running.Go(func() {
		p.queueRequirements(run, mv, goMod)
		p.parses.Release()
		p.dispatch()
	})
}

// queueRequirements queues the go.mod files that the go command will read after that of mv. It
// tells run, which may be nil, about all requirements.
func (p *Prefetcher) queueRequirements(run *Run, mv module.Version, goMod []byte) {
	if len(goMod) > gomod.MaxRead {
		return
	}

	p.parsing.Lock()
	defer p.parsing.Unlock()
	f, err := gomod.Parse(goMod)
	if err != nil {
		return
	}

	isFollowed := run == nil || run.Requires(mv, f.Require, f.Pruned())
	if !isFollowed || f.Pruned() {
		return
	}

	var files []queued
	for i, r := range f.Require {
		if len(files) == maxQueued {
			p.countDropped(len(f.Require) - i)
			break
		}
		if file := (File{Module: r, Kind: artifact.Mod}); p.isNew(file) {
			files = append(files, queued{file, true})
		}
	}
	p.enqueue(files)
}

func (p *Prefetcher) countDropped(n int) { p.results.WithLabelValues("dropped").Add(float64(n)) }

func (p *Prefetcher) enqueue(files []queued) {
	p.mu.Lock()
	defer p.mu.Unlock()

	n := min(len(files), maxQueued-len(p.queue))
	if p.open.Err() != nil {
		n = 0
	}
	p.countDropped(len(files) - n)

	for _, f := range files[:n] {
		p.seen.Put(keyOf(f.File), true, 0, usefulFor)
	}
	p.queue = append(p.queue, files[:n]...)
}

// dispatch starts as many fetches as may run now.
func (p *Prefetcher) dispatch() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.demand.isIdle() {
		p.countDropped(len(p.queue))
		p.queue = nil
	}

	for p.open.Err() == nil && len(p.queue) > 0 && p.active < maxFetches && !p.clientsAreBusy() {
		f := p.queue[0]
		p.queue = p.queue[1:]
		p.active++

		p.running.Go(func() {
			p.fetch(f)
			p.mu.Lock()
			p.active--
			p.mu.Unlock()
			p.dispatch()
		})
	}
}

// clientsAreBusy reports whether more than half of the slots for zips or for small fetches are in
// use.
func (p *Prefetcher) clientsAreBusy() bool {
	f := p.config.Flights
	return f.Small.Held() > f.MaxFetches/2 || f.Zips.Held() > f.MaxZipFetches/2
}

func (p *Prefetcher) fetch(f queued) {
	goMod, outcome, err := p.config.Fetch(fetch.Ahead{Module: f.Module, Kind: f.Kind, Slots: p.slots,
		Stop: p.open, Wanted: func() bool { return p.demand.wasRequested(f.File) }})

	switch {
	case err != nil:
		p.results.WithLabelValues("failed").Inc()
		return
	case outcome == artifact.OutcomeFetched:
		p.results.WithLabelValues("fetched").Inc()
		p.demand.notePrefetched(f.File)
	default: // the file was already published, or a client fetched it first
		p.results.WithLabelValues("held").Inc()
	}

	if goMod != nil && f.inGraph {
		p.queueRequirements(nil, f.Module, goMod)
	}
}

// Stop drops the queue, and cancels the fetches that no client waits for.
func (p *Prefetcher) Stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = nil
	p.stop()
}

// Wait blocks until all goroutines have ended.
func (p *Prefetcher) Wait() { p.running.Wait() }
