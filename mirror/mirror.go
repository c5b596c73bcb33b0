// Package mirror serves the GOPROXY protocol over HTTP (go.dev/ref/mod#goproxy-protocol).
//
//	GET /github.com/!burnt!sushi/toml/@v/list          versions, one per line
//	GET /github.com/!burnt!sushi/toml/@v/v0.3.1.info   {"Version":"v0.3.1","Time":"2018-08-15T10:47:33Z"}
//	GET /github.com/!burnt!sushi/toml/@v/v0.3.1.mod    module github.com/BurntSushi/toml
//	GET /github.com/!burnt!sushi/toml/@v/v0.3.1.zip    the source
//	GET /github.com/!burnt!sushi/toml/@v/master.info   the version of a branch, commit or prefix
//	GET /github.com/!burnt!sushi/toml/@latest          the version to use if the list is empty
//	GET /cached-only/…                                 any of these, without a fetch; the header
//	                                                   "Disable-Module-Fetch: true" does the same
//	GET /uncompressed/…                                any of these, with uncompressed zips
//
// The package parses a request (serve.go), obtains the content from its subpackages (open.go), and
// sends the response. Callers in the same process use [Mirror.Open], which applies the same checks.
// All other routes are in the node's route table; handlers.go builds their handlers. The
// subpackages are:
//
//	auth       who is the reader?
//	guard      may this client read this content?
//	fetch      which versions exist, and where do their bytes come from?
//	upstream   the sources: module proxies and git
//	store      this disk and the bucket, and the gate that verifies incoming artifacts
//	remote     other mirrors: the one that this mirror follows, and the centre of an edge
//	artifact   the types that all packages share
//	base       helpers that are independent of the protocol
//
// Three other subpackages build on this package: web serves the web UI, warm fetches modules on
// request, and accesslog writes the access log. Package mirrortest provides a fake upstream.
// Guarantees:
//
//   - An artifact is served only after this node's gate has verified it against a proven record.
//   - A published artifact is served permanently, with the same bytes, a strong ETag and ranges,
//     even while the upstream and the checksum database are down. The exceptions are removed and
//     refused versions (package guard) and evicted zips ([upkeep.Evictor]).
//   - 404 means "known not to exist", because the go command then asks its next proxy. A failed
//     check of a go.mod or zip is 403. A malformed info or list, which has no checksum, is 502. An
//     outage is 503, and a timeout 504. See [StatusOf].
//   - A request that hits a transient failure of another host is retried, because the go command
//     never retries; see [Config.Retry]. Retries never delay the delivery of stored data.
//   - Clients may cache a list or @latest for one minute beyond its age in package resolve.
//   - Every request ends within ClientWait plus the time to send the response: a minute, plus a second
//     for each 32 KiB. The go command itself has no timeout. Every queue, cache and body is
//     bounded.
//   - Without a quorum, all committed artifacts are served. New ones are 503, or are sent
//     uncommitted with [Config.OnQuorumLoss]. A private version is 503 until it is committed.
//   - The upstream gets only the module path, version and query of a request. It learns nothing
//     about private modules, which come from their own sources.
package mirror

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/offer"
	"modmirror/mirror/fetch/prefetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/repack"
)

// Mirror is the [http.Handler] of the GOPROXY protocol. It also answers the requests of peers.
type Mirror struct {
	*transfer.Server // handles blob requests from peers

	config               Config
	metrics              *metrics
	ids                  *requestIDs
	hot                  hotCache
	notFoundCacheControl []string // Cache-Control of a cacheable 404
	flights              *flight.Group
	sources              *fetch.Sources
	guard                *guard.Guard
	filter               *offer.Filter
	resolver             *resolve.Resolver
	fetcher              *fetch.Fetcher
	prefetcher           *prefetch.Prefetcher
	repacked             *repack.Cache
	events               *gate.Reporter

	stopErr  atomic.Pointer[error] // see StopServing
	draining context.Context       // cancelled by Drain
	drain    context.CancelFunc
}

// New returns a Mirror. The caller must call Close.
func New(c Config) (*Mirror, error) {
	if err := c.complete(); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}
	metrics, err := newMetrics(c.Metrics)
	if err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}

	flights := flight.NewGroup(c.Limits)
	flights.Epoch = c.Private.Epoch
	c.Retry.Limit = flights.ClientWait

	events := newReporter(&c, metrics)
	sources := fetch.NewSources(c.Upstream, c.Private, events, c.Metrics)
	sources.CallerRetries = c.Retry.Window > 0
	if c.Upstream != nil && c.Private != nil {
		c.Upstream = sources
	}

	// The fetcher depends on the resolver, but the resolver also needs the fetcher to open zips. A
	// closure over this variable breaks the cycle.
	var fetcher *fetch.Fetcher
	openZip := func(ctx context.Context, man artifact.Manifest) (*os.File, error) {
		return fetcher.OpenZip(ctx, man)
	}
	blocked := &blockage{config: &c}
	resolver := newResolver(&c, flights, events, blocked, openZip)

	prefetcher := prefetch.New(prefetch.Config{
		Fetch:   func(r fetch.PrefetchRequest) ([]byte, artifact.Outcome, error) { return fetcher.FetchAhead(r) },
		Share:   c.ShareHint,
		Flights: flights,
		Private: c.Private,
		Metrics: c.Metrics,
		Off:     c.Upstream == nil || c.NoLookAhead,

		AsyncCommit: c.AsyncCommit != nil,
		SlowCommits: c.SlowCommits,
		OpenZip: func(ctx context.Context, mv module.Version) (fetch.Artifact, error) {
			return fetcher.OpenLocalZip(ctx, mv)
		},
	})

	guard := newGuard(&c, resolver)
	fetcher, err = fetch.New(fetch.Config{
		Upkeep:      c.Upkeep,
		SiteConfig:  c.SiteConfig,
		Index:       c.Index,
		Store:       c.Store,
		Upstream:    c.Upstream,
		Checksums:   c.Checksums,
		Peers:       c.Peers,
		Proofs:      c.Proofs,
		Private:     c.Private,
		Resolver:    resolver,
		Guard:       guard,
		Flights:     flights,
		Load:        metrics,
		RetryFor:    c.Retry.Window,
		PassThrough: c.OnQuorumLoss == passThrough,
		Verified:    prefetcher.Verified,
		AsyncCommit: c.AsyncCommit,
		Frozen:      c.Frozen,
		CheckSpace:  c.CheckSpace,
		Starved:     c.Starved,
		Events:      events,
		Log:         c.Log,
		Metrics:     c.Metrics,
		Step:        c.Step,
	})
	if err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}

	filter := offer.New(offer.Config{
		Guard:        guard,
		Resolver:     resolver,
		Fetcher:      fetcher,
		Private:      c.Private,
		OwnSumDB:     c.OwnSumDB,
		Starved:      c.Starved,
		BlockedSince: blocked.since,
		ClientWait:   flights.ClientWait,
		Retry:        c.Retry,
	})

	m := &Mirror{
		Server:  fetcher.Blobs,
		config:  c,
		metrics: metrics,
		ids:     newRequestIDs(),
		hot: hotCache{
			Cache:        lru.New[string, *hotAnswer](c.HotBytes),
			guard:        guard,
			onZipRequest: c.Requested,
		},
		notFoundCacheControl: absentCacheControl(resolver.Settings().NegativeTTL),
		flights:              flights,
		sources:              sources,
		guard:                guard,
		filter:               filter,
		resolver:             resolver,
		fetcher:              fetcher,
		prefetcher:           prefetcher,
		events:               events,
	}
	m.draining, m.drain = context.WithCancel(context.Background())
	m.repacked = newRepacked(&c, resolver, fetcher)

	registerCaches(c.Metrics, map[string]func() int64{"hot": m.hot.Bytes},
		resolver.CacheSizes(), prefetcher.CacheSizes())
	return m, nil
}

func newReporter(c *Config, m *metrics) *gate.Reporter {
	return &gate.Reporter{
		Log:      c.Log,
		OnEvent:  c.OnEvent,
		Failures: m.failures,
		Private:  func(modulePath string) bool { return resolve.IsPrivate(c.Private, c.Index, modulePath) },
	}
}

func newResolver(c *Config, flights *flight.Group, events *gate.Reporter, blocked *blockage,
	openZip func(context.Context, artifact.Manifest) (*os.File, error)) *resolve.Resolver {
	return resolve.New(resolve.Config{
		Settings: c.Settings,
		Index:    c.Index,
		Upstream: c.Upstream,
		Peers:    c.Peers,
		Private:  c.Private,
		Shadowed: c.Shadowed,
		Flights:  flights,
		Retry:    c.Retry,
		Events:   events,
		Log:      c.Log,
		Metrics:  c.Metrics,
		Health:   c.Health,
		IsEdge:   c.Sums != nil,
		OpenZip:  openZip,
		SumDBIsReadOnly: func(ctx context.Context) bool {
			return blocked.isLasting() && c.gosumdb(ctx) != "" && c.Starved() != nil
		},
	})
}

func newGuard(c *Config, r *resolve.Resolver) *guard.Guard {
	view := r.ForGuard(c.Checksums)
	g := guard.Config{
		Private:  c.Private,
		Access:   c.Access,
		Removals: c.Removals,
		Blocks:   c.Blocks,
		Policy:   c.Policy,
		Shadowed: c.Shadowed,
		Catalog:  view,
		Wait:     r.Settings().StaleWait,
	}
	if c.Policy != nil {
		g.Centre = c.Centre
	}
	if c.Upstream != nil {
		g.Source = view
	}
	return guard.New(g)
}

// Guard returns the mirror's access checker, for use by web pages and commands.
func (m *Mirror) Guard() *guard.Guard { return m.guard }

// Fetcher returns the fetcher, for background work. The fetcher does not check read permissions.
func (m *Mirror) Fetcher() *fetch.Fetcher { return m.fetcher }

// Resolver returns the version resolver, which does not check read permissions.
func (m *Mirror) Resolver() *resolve.Resolver { return m.resolver }

// Sources returns the upstream and the private sources, with their health.
func (m *Mirror) Sources() *fetch.Sources { return m.sources }

// FetchForPeer calls [fetch.Fetcher.FetchForPeer].
func (m *Mirror) FetchForPeer(ctx context.Context, mv module.Version, k artifact.Kind) (artifact.Manifest, error) {
	return m.fetcher.FetchForPeer(ctx, mv, k)
}

// Hinted calls [prefetch.Prefetcher.Hinted].
func (m *Mirror) Hinted(h artifact.Hint) { m.prefetcher.Hinted(h) }

// QueryForPeer calls [resolve.Resolver.QueryForPeer], refusing modules that are not served here.
func (m *Mirror) QueryForPeer(ctx context.Context, op artifact.Op, path, query string) (artifact.Answer, error) {
	return m.resolver.QueryForPeer(ctx, op, module.Version{Path: path, Version: query}, func(path string) error {
		_, err := m.guard.AudienceOf(path)
		return err
	})
}

// StopServing makes all further requests fail with err, except on routes with Options.AfterStop. It
// is for a node whose data can no longer be trusted. Only the first call has an effect.
func (m *Mirror) StopServing(err error) { m.stopErr.CompareAndSwap(nil, &err) }

// Drain makes /readyz return 503, so that load balancers stop sending requests. Requests that still
// arrive are served normally.
func (m *Mirror) Drain() { m.drain() }

// Draining reports whether Drain was called.
func (m *Mirror) Draining() bool { return m.draining.Err() != nil }

// Close drains the mirror, refuses new fetches, and waits for the running ones. When ctx is done,
// Close cancels them and returns an error. Their clients get 503 at once, so ctx should expire just
// before the HTTP server is closed. The caller must first stop any background work that it runs on
// [Mirror.Fetcher]. Stored artifacts are still served after Close.
func (m *Mirror) Close(ctx context.Context) error {
	m.Drain()
	m.prefetcher.Stop()
	defer m.events.Flush()
	defer m.prefetcher.Wait()
	defer m.repacked.Close()

	// Limit the wait for cancelled work, which may never finish if it is stuck in disk I/O.
	linger := 30 * time.Second
	if m.config.Store.Err() != nil {
		linger = 2 * time.Second
	}
	return m.flights.Close(ctx, linger)
}
