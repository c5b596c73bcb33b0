// Package prefetch fetches artifacts before a client asks for them. Metrics call it look-ahead.
//
// A go command that loads a module graph requests only a few go.mod files at a time, and waits for
// each. The mirror can read the requirements of a go.mod as soon as it has verified the file, so it
// fetches them concurrently. Infos, zips and further go.mod files are fetched when a [Run] finds a
// pattern in a client's requests.
//
// A commit can take much longer than a download. So a go.mod is read before its commit, and a file
// that only waits for its commit does not count as a running fetch.
//
// Prefetching does not delay clients. It has its own small concurrency limit, pauses while many
// client fetches are running, and drops its queue when requests stop. Prefetched files are verified
// like all others, and a client that requests one joins the fetch in progress. Errors are not
// cached, and a 429 from the upstream stops only prefetching; see retry.Brake.
package prefetch

import (
	"context"
	"strings"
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
	maxInFlight   = 64               // the same, including the files that wait for their commit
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
	Share   func(artifact.Hint)   // sends a hint to the peers without blocking; may be nil
	Off     bool                  // fetch nothing

	// AsyncCommit is set if this node downloads new files itself, instead of asking their owners.
	AsyncCommit bool

	OpenZip func(context.Context, module.Version) (fetch.Artifact, error) // [fetch.Fetcher.OpenLocalZip]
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
	seen  lru.Cache[string, bool] // recently queued files
	runs  lru.Cache[string, *Run] // by client

	// underWay has the files that are being fetched. One can be in the catalog before its fetch returns.
	underWay sync.Map

	// parseSlots limits how many go.mod files are being parsed or waiting to be parsed.
	parseSlots task.Semaphore
	// parseMu is held while a go.mod is parsed, so that parsing uses at most one CPU core.
	parseMu sync.Mutex
	// scanMu is the same for the imports in zips.
	scanMu sync.Mutex

	mu       sync.Mutex // guards the fields below, and running.Add
	queue    []queuedFile
	active   int           // files in flight
	fetching map[File]bool // the files in flight that are not verified yet
	running  sync.WaitGroup

	stopCtx context.Context // cancelled by Stop
	stop    context.CancelFunc
}

type queuedFile struct {
	File
	run *Run // the run that predicted the file
}

// New returns a Prefetcher. The caller must call Stop and then Wait.
func New(c Config) *Prefetcher {
	var metrics metric.Set
	results := metrics.CounterVec("modmirror_mirror_look_ahead_total",
		"Infos, go.mod files and zips queued for prefetch, by result. "+
			"A fetched file is later also counted as useful or useless.", "end")
	for _, result := range []string{"fetched", "held", "failed", "dropped", "useful", "useless"} {
		results.WithLabelValues(result)
	}
	metrics.MustRegister(c.Metrics)

	if c.Share == nil {
		c.Share = func(artifact.Hint) {}
	}
	p := &Prefetcher{
		config:     c,
		demand:     newDemand(results),
		results:    results,
		slots:      make(task.Semaphore, maxInFlight),
		fetching:   map[File]bool{},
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

	if p.isPublic(f.Module.Path) {
		p.share(fairshare.Client(ctx), run.sharing.requestedHere(f))
	}
	p.enqueue(run, run.Asked(f))
	p.dispatch()
	return run
}

// IsUnrequested reports whether f was prefetched recently, and no client has requested it since.
func (p *Prefetcher) IsUnrequested(f File) bool {
	if _, ok := p.underWay.Load(f); ok && !p.demand.wasRequested(f) {
		return true
	}

	p.demand.mu.Lock()
	defer p.demand.mu.Unlock()
	p.demand.expire(time.Now())
	return p.demand.unrequested[keyOf(f)]
}

// NotFound records a request that got 404, if it shows that the client is searching for the module
// of a package.
func (p *Prefetcher) NotFound(ctx context.Context, req artifact.Request) {
	isSearch := req.Op != artifact.OpArtifact || req.Kind == artifact.Info
	if isSearch && !req.CachedOnly && !strings.Contains(req.Module.Path, "/") {
		p.Asked(ctx, File{Module: module.Version{Path: req.Module.Path}}, false)
	}
}

// runOf returns the [Run] of a client, or nil. If renew is true, it creates the Run if necessary
// and resets its expiry time.
func (p *Prefetcher) runOf(client string, renew bool) *Run {
	p.mu.Lock()
	defer p.mu.Unlock()

	run, ok := p.runs.Get(client)
	if renew {
		if !ok {
			run = &Run{walk: newPackageWalk()}
		}
		p.runs.Put(client, run, maxRunBytes, idleAfter)
	}
	return run
}

// mayFetch reports whether mv is public and valid. A go.mod can require versions that would be
// invalid in a request.
func (p *Prefetcher) mayFetch(mv module.Version) bool {
	return module.Check(mv.Path, mv.Version) == nil && artifact.IsCanonical(mv) && p.isPublic(mv.Path)
}

func (p *Prefetcher) isPublic(path string) bool {
	return artifact.HasPublicHost(path) && !p.config.Private.IsHidden(path)
}

// isNew reports whether f may be fetched and was not queued recently.
func (p *Prefetcher) isNew(f File) bool {
	_, seen := p.seen.Get(keyOf(f))
	return !seen && p.mayFetch(f.Module)
}

// Verified is called when this node has verified a file from the upstream, before the commit. It
// does not block.
func (p *Prefetcher) Verified(mv module.Version, k artifact.Kind, content []byte) {
	f := File{Module: mv, Kind: k}
	for _, client := range p.runs.Keys(func(string) bool { return true }) {
		p.Served(p.runOf(client, false), f, content)
	}

	p.mu.Lock()
	delete(p.fetching, f)
	p.mu.Unlock()
	p.dispatch()
}

// Served queues the files that follow from a verified file. It does not block. It skips the
// files of a private module. They may require internal modules that are not configured as
// private, and fetching them would reveal their paths to a public upstream.
func (p *Prefetcher) Served(run *Run, f File, content []byte) {
	isReadable := content != nil || f.Kind == artifact.Zip
	if run == nil || !isReadable || !run.needs(f) || !p.mayFetch(f.Module) {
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
		p.enqueue(run, p.read(run, f, content))
		p.dispatch()
		p.followImports(run)
		p.parseSlots.Release()
	})
}

// read passes a file to run, and returns its predictions.
func (p *Prefetcher) read(run *Run, f File, content []byte) []File {
	if f.Kind == artifact.Info {
		return run.Exists(f.Module)
	}
	if f.Kind == artifact.Zip {
		a, err := p.config.OpenZip(p.stopCtx, f.Module)
		if err != nil {
			return nil
		}
		a.Close()
		return run.zipArrived(f.Module, a.Ref.Size)
	}
	if len(content) > gomod.MaxRead {
		return nil
	}

	p.parseMu.Lock()
	defer p.parseMu.Unlock()
	goMod, err := gomod.Parse(content)
	if err != nil {
		return nil
	}
	return run.Requires(f.Module, goMod.Require, goMod.Pruned())
}

func (p *Prefetcher) countDropped(n int) { p.results.WithLabelValues("dropped").Add(float64(n)) }

func (p *Prefetcher) enqueue(run *Run, files []File) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, f := range files {
		switch {
		case !p.isNew(f):
		case f.Kind == artifact.Zip && p.config.AsyncCommit && run.sharing.usesPeers():
			// All the client's nodes predict this zip. Each would download it and copy it to the voters.
		case len(p.queue) >= maxQueued || p.stopCtx.Err() != nil:
			p.countDropped(1)
		default:
			p.seen.Put(keyOf(f), true, 0, usefulFor)
			p.queue = append(p.queue, queuedFile{File: f, run: run})
		}
	}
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

	for p.stopCtx.Err() == nil && len(p.queue) > 0 && p.hasRoom() && !p.clientsAreBusy() {
		f := p.queue[0]
		p.queue = p.queue[1:]
		p.active++
		p.fetching[f.File] = true

		p.running.Go(func() {
			p.fetch(f)
			p.mu.Lock()
			p.active--
			delete(p.fetching, f.File)
			p.mu.Unlock()
			p.dispatch()
		})
	}
}

// hasRoom reports whether another fetch may start. The caller must hold mu.
func (p *Prefetcher) hasRoom() bool { return len(p.fetching) < maxFetches && p.active < maxInFlight }

// clientsAreBusy reports whether more than half of the slots for zips or for small fetches are in
// use.
func (p *Prefetcher) clientsAreBusy() bool {
	f := p.config.Flights
	return f.Small.Held() > f.MaxFetches/2 || f.Zips.Held() > f.MaxZipFetches/2
}

func (p *Prefetcher) fetch(f queuedFile) {
	defer p.underWay.Delete(f.File)
	content, outcome, err := p.config.Fetch(fetch.PrefetchRequest{
		Module: f.Module,
		Kind:   f.Kind,
		Slots:  p.slots,
		Stop:   p.stopCtx,
		Wanted: func() bool { return p.demand.wasRequested(f.File) },
		Begins: func() { p.underWay.Store(f.File, true) },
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

	p.Served(f.run, f.File, content)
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
