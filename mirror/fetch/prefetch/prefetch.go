// Package prefetch fetches artifacts before a client asks for them. Metrics call it look-ahead.
//
// A go command that loads a module graph requests only a few go.mod files at a time, and waits for
// each. The mirror can read the requirements of a go.mod as soon as it has verified the file, so it
// fetches them concurrently. Infos, zips and further go.mod files are fetched when a [Run] finds a
// pattern in a client's requests.
//
// Prefetching respects graph pruning (go.dev/ref/mod#graph-pruning). If a go.mod declares go 1.17
// or later, the go command does not load its requirements, so they are not prefetched. The
// exception is a newer go.mod that is reached through an older one. That is rare (1 of 27 in a
// measured graph) and is left to the client.
//
// Prefetching does not delay clients. It has its own small concurrency limit, pauses while many
// client fetches are running, and drops its queue when requests stop. Prefetched files are verified
// like all others, and a client that requests one joins the fetch in progress. Errors are not
// cached.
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
	maxFetches    = 16               // maximum number of concurrent fetches
	maxQueued     = 2048             // maximum number of queued files; more are dropped
	idleAfter     = 10 * time.Second // the queue is dropped after this time without a client's request
	keyCacheBytes = 3 << 20          // size limit of the caches Prefetcher.seen and demand.requested
	maxRuns       = 32               // maximum number of clients tracked at a time
	// maxParses limits how many go.mod files are being parsed or waiting to be parsed. Further
	// files are ignored.
	maxParses = 64
)

// Config configures a Prefetcher.
type Config struct {
	Fetch   func(fetch.PrefetchRequest) ([]byte, artifact.Outcome, error) // [fetch.Fetcher.FetchAhead]
	Flights *flight.Group
	Private *private.List         // if nil, all modules are public
	Metrics prometheus.Registerer // may be nil
	Off     bool                  // fetch nothing
}

// Prefetcher watches client requests and fetches the files that are likely to be requested next. It
// is safe for concurrent use.
type Prefetcher struct {
	config  Config
	demand  *demand
	results *prometheus.CounterVec
	// slots is passed to Config.Fetch, which requires a semaphore. It never blocks, because
	// dispatch already limits the number of fetches.
	slots task.Semaphore
	seen  *lru.Cache[string, bool] // recently queued files
	runs  *lru.Cache[string, *Run] // by client

	// parseSlots limits how many go.mod files are being parsed or waiting to be parsed.
	parseSlots task.Semaphore
	// parseMu is held while a go.mod is parsed, so that parsing uses at most one CPU core.
	parseMu sync.Mutex

	mu      sync.Mutex // guards queue, active and running.Add
	queue   []queuedFile
	active  int // running fetches
	running sync.WaitGroup

	stopCtx context.Context // cancelled by Stop
	stop    context.CancelFunc
}

type queuedFile struct {
	File
	// inGraph is true if the file is a go.mod whose requirements the client will load too.
	inGraph bool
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
		config:     c,
		demand:     newDemand(results),
		results:    results,
		slots:      make(task.Semaphore, maxFetches),
		parseSlots: make(task.Semaphore, maxParses),
		seen:       lru.New[string, bool](keyCacheBytes),
		runs:       lru.New[string, *Run](maxRuns * maxRunBytes),
	}
	p.stopCtx, p.stop = context.WithCancel(context.Background())
	return p
}

// CacheSizes maps the metric label of each cache to a function that returns its size in bytes.
func (p *Prefetcher) CacheSizes() map[string]func() int64 {
	if p.config.Off {
		return nil
	}
	return map[string]func() int64{"asked": p.demand.requested.Bytes, "ahead": p.seen.Bytes}
}

// Asked records a client's request, and queues the files that are likely to follow. It returns the
// client's [Run], to be passed to [Prefetcher.Served]. A client is tracked once it requests a file
// that is not yet published or was prefetched. Until then, the result is nil.
func (p *Prefetcher) Asked(ctx context.Context, f File, published bool) *Run {
	if p.config.Off {
		return nil
	}

	useful := p.demand.noteRequest(f)
	run := p.runOf(fairshare.Client(ctx), useful || !published)
	if run == nil {
		return nil
	}

	var files []queuedFile
	for _, next := range run.Asked(f) {
		if p.isNew(next) {
			files = append(files, queuedFile{File: next})
		}
	}

	p.enqueue(files)
	p.dispatch()
	return run
}

// runOf returns the [Run] of a client, or nil. If renew is true, it creates the Run if necessary
// and resets its expiry time.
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

// mayFetch reports whether mv is public and valid. A go.mod can require versions that would be
// invalid in a request.
func (p *Prefetcher) mayFetch(mv module.Version) bool {
	return module.Check(mv.Path, mv.Version) == nil && artifact.IsCanonical(mv) &&
		artifact.HasPublicHost(mv.Path) && !p.config.Private.IsHidden(mv.Path)
}

// isNew reports whether f may be fetched and was not queued recently.
func (p *Prefetcher) isNew(f File) bool {
	_, seen := p.seen.Get(keyOf(f))
	return !seen && p.mayFetch(f.Module)
}

// Served queues the requirements of a go.mod that is being sent to a client. It does not block. It
// skips the go.mod of a private module. That file may require internal modules that are not
// configured as private, and fetching them would reveal their paths to a public upstream.
func (p *Prefetcher) Served(run *Run, mv module.Version, goMod []byte) {
	if run == nil || !p.mayFetch(mv) {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopCtx.Err() != nil {
		return
	}
	if !p.parseSlots.TryAcquire() {
		p.countDropped(1)
		return
	}

	p.running.Go(func() {
		p.queueRequirements(run, mv, goMod)
		p.parseSlots.Release()
		p.dispatch()
	})
}

// queueRequirements queues the go.mod files that the go command will read after goMod, the go.mod
// of mv. If run is not nil, it also passes the requirements to [Run.Requires], so that run can
// predict the client's later requests.
func (p *Prefetcher) queueRequirements(run *Run, mv module.Version, goMod []byte) {
	if len(goMod) > gomod.MaxRead {
		return
	}

	p.parseMu.Lock()
	defer p.parseMu.Unlock()
	f, err := gomod.Parse(goMod)
	if err != nil {
		return
	}

	clientWillLoad := run == nil || run.Requires(mv, f.Require, f.Pruned())
	if !clientWillLoad || f.Pruned() {
		return
	}

	var files []queuedFile
	for i, r := range f.Require {
		if len(files) == maxQueued {
			p.countDropped(len(f.Require) - i)
			break
		}
		if file := (File{Module: r, Kind: artifact.Mod}); p.isNew(file) {
			files = append(files, queuedFile{File: file, inGraph: true})
		}
	}
	p.enqueue(files)
}

func (p *Prefetcher) countDropped(n int) { p.results.WithLabelValues("dropped").Add(float64(n)) }

func (p *Prefetcher) enqueue(files []queuedFile) {
	p.mu.Lock()
	defer p.mu.Unlock()

	n := min(len(files), maxQueued-len(p.queue))
	if p.stopCtx.Err() != nil {
		n = 0
	}
	p.countDropped(len(files) - n)

	for _, f := range files[:n] {
		p.seen.Put(keyOf(f.File), true, 0, usefulFor)
	}
	p.queue = append(p.queue, files[:n]...)
}

// dispatch starts queued fetches, up to maxFetches at a time, unless the mirror is busy fetching
// for clients. It drops the queue if client requests have stopped.
func (p *Prefetcher) dispatch() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.demand.isIdle() {
		p.countDropped(len(p.queue))
		p.queue = nil
	}

	for p.stopCtx.Err() == nil && len(p.queue) > 0 && p.active < maxFetches && !p.clientsAreBusy() {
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

func (p *Prefetcher) fetch(f queuedFile) {
	goMod, outcome, err := p.config.Fetch(fetch.PrefetchRequest{
		Module: f.Module,
		Kind:   f.Kind,
		Slots:  p.slots,
		Stop:   p.stopCtx,
		Wanted: func() bool { return p.demand.wasRequested(f.File) },
	})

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

// Wait blocks until the Prefetcher's goroutines have exited.
func (p *Prefetcher) Wait() { p.running.Wait() }
