// Package mirror serves the GOPROXY protocol over HTTP (go.dev/ref/mod#goproxy-protocol).
//
//	GET /github.com/!burnt!sushi/toml/@v/list          versions, one per line
//	GET /github.com/!burnt!sushi/toml/@v/v0.3.1.info   {"Version":"v0.3.1","Time":"2018-08-15T10:47:33Z"}
//	GET /github.com/!burnt!sushi/toml/@v/v0.3.1.mod    module github.com/BurntSushi/toml
//	GET /github.com/!burnt!sushi/toml/@v/v0.3.1.zip    the source
//	GET /github.com/!burnt!sushi/toml/@v/master.info   the version of a branch, commit or prefix
//	GET /github.com/!burnt!sushi/toml/@latest          the version to take if the list has none
//	GET /cached-only/…                                 any of these, without a fetch; the header
//	                                                   "Disable-Module-Fetch: true" does the same
//	GET /uncompressed/…                                any of these, with zips that have no compression
//
// The package parses a request (serve.go), asks the packages below it (open.go), and sends the
// answer. Go code calls [Mirror.Open], which makes the same checks. The node's route table has all
// other routes; handlers.go makes their handlers.
//
//	auth       who is the reader?
//	guard      may this client read this content?
//	fetch      which versions exist, and where do their bytes come from?
//	upstream   the sources: module proxies and git
//	store      this disk and the bucket, and the gate in front of them
//	remote     other mirrors: the one that this mirror follows, and the centre of an edge
//	artifact   the types that all packages share
//	base       helpers that know nothing of the protocol
//
// Three packages below this one use it: web has the pages for people, warm fetches modules on
// request, and accesslog writes the access log. Package mirrortest has a fake upstream.
//
// Promises:
//
//   - An artifact is served only after this node's gate has verified it against a proven record.
//   - A published artifact is served permanently, with the same bytes, a strong ETag and ranges,
//     even while the upstream and the checksum database are down. The exceptions are removed and
//     refused versions (package guard) and evicted zips ([upkeep.Evictor]).
//   - 404 means "known not to exist", because the go command then asks its next proxy. A failed
//     check of a go.mod or zip is 403. A malformed info or list, which has no checksum, is 502. An
//     outage is 503, and a timeout 504. See [StatusOf].
//   - A request that hits a transient failure of another host is repeated, because the go command
//     never does that; see [Config.Retry]. A stored answer never waits.
//   - Clients may cache a list or @latest for one minute beyond its age in package resolve.
//   - Every request ends within ClientWait and the time to send the answer: a minute, and a second
//     for each 32 KiB. The go command itself has no timeout. Every queue, cache and body is
//     bounded.
//   - Without a quorum, all committed artifacts are served. New ones are 503, or are sent
//     uncommitted with [Config.OnQuorumLoss]. A private version is 503 until it is committed.
//   - The upstream gets only the module path, version and query of a request. It learns nothing
//     about private modules, which come from their own sources.
package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/offer"
	"modmirror/mirror/fetch/prefetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/guard/shadow"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/repack"
)

// Peers are the other nodes of the cluster. Their responses are verified like those of an upstream.
type Peers interface {
	fetch.Peers
	resolve.Peers
}

// Config configures a Mirror. Index and Store are required.
type Config struct {
	flight.Limits
	resolve.Settings
	fetch.Upkeep
	fetch.Site

	Index resolve.Index
	Store *store.Store
	// If Upstream is nil, the mirror is offline and returns 404 for artifacts that it does not
	// have.
	Upstream  fetch.Upstream
	Checksums gate.Checksums // required with Upstream
	Peers     Peers          // nil if the node has no peers
	Proofs    gate.Prover    // required with Peers
	OwnSumDB  OwnSumDB       // nil if the cluster runs no checksum database

	// The rules of the guard; see [guard.Config]. The caller may replace the entries of Private.
	Private  *private.List
	Access   guard.Access
	Removals guard.Removals
	Blocks   guard.Blocks
	Policy   *policy.Enforcer
	Shadowed *shadow.Finder
	Centre   guard.Centre

	// Retry configures how client requests are retried. New sets its Limit to ClientWait.
	Retry retry.Loop

	RequireLogin bool // all requests need a login, except those of routes with Options.NoLogin
	// CentreRequiresLogin has the effect of RequireLogin while it reports true. It may be nil.
	CentreRequiresLogin func() bool

	// LoginAdvice returns one line that says how to get a token, for each 401. It may be nil.
	LoginAdvice func(*http.Request) string
	// OnQuorumLoss says how to handle new artifacts while there is no quorum. With "passthrough",
	// they are verified and sent without being committed. With "fail" or "", the client gets a 503.
	OnQuorumLoss string
	NoLookAhead  bool  // fetch an artifact only when a client asks for it
	HotBytes     int64 // memory for infos, go.mod files and small zips; default 64 MiB

	Uncompressed repack.Settings // configures the cache behind /uncompressed

	// CheckSpace returns [artifact.ErrNoSpace] if the disk has no space for the given number of
	// bytes. An argument of 0 asks whether the disk is full. It must not block on disk I/O. If it
	// is nil, space is not checked.
	CheckSpace func(need int64) error
	// Starved returns an error while this node cannot receive commits, because its disk is too full
	// even for those, or because it has no contact with a leader ([artifact.ErrNoQuorum]). It may
	// be nil.
	Starved func() error

	// All of these may be nil. The functions must not block.
	Ledger    Ledger
	Requested func(module.Version)                             // called for each zip that a client gets
	Answered  func(r *http.Request, id, class, outcome string) // called after each request
	// RefusalLink returns the URL of the web page that explains why a version is refused, as the
	// requesting client should see it.
	RefusalLink func(r *http.Request, mv module.Version) string

	OnEvent func(gate.Event)  // called for each event, not necessarily in order
	Step    func(step string) // called after each step of an ingest or a read, for tests
	Log     *slog.Logger
	Metrics prometheus.Registerer
}

const passThrough = "passthrough"

// complete validates c and sets its defaults.
func (c *Config) complete() error {
	switch {
	case c.Index == nil || c.Store == nil || c.Upstream != nil && c.Checksums == nil:
		return errors.New("need Index, Store and, with an Upstream, Checksums")
	case c.Peers != nil && c.Proofs == nil:
		return errors.New("with Peers, Proofs are needed")
	case c.OnQuorumLoss != "" && c.OnQuorumLoss != passThrough && c.OnQuorumLoss != "fail":
		return fmt.Errorf("OnQuorumLoss is %q, not %q or %q", c.OnQuorumLoss, passThrough, "fail")
	}

	c.HotBytes = cmp.Or(max(c.HotBytes, 0), 64<<20)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.CheckSpace == nil {
		c.CheckSpace = func(int64) error { return nil }
	}
	if c.CentreRequiresLogin == nil {
		c.CentreRequiresLogin = func() bool { return false }
	}
	if c.Starved == nil {
		c.Starved = func() error { return nil }
	}
	if c.Requested == nil {
		c.Requested = func(module.Version) {}
	}
	if c.Step == nil {
		c.Step = func(string) {}
	}
	return nil
}

// Mirror is the [http.Handler] of the GOPROXY protocol. It also answers the requests of peers.
type Mirror struct {
	*transfer.Server // handles blob requests from peers

	config     Config
	metrics    *metrics
	ids        *requestIDs
	hot        hotCache
	absentFor  []string // Cache-Control of a cacheable 404
	flights    *flight.Group
	sources    *fetch.Sources
	guard      *guard.Guard
	filter     *offer.Filter
	resolver   *resolve.Resolver
	fetcher    *fetch.Fetcher
	prefetcher *prefetch.Prefetcher
	repacked   *repack.Cache

	stopped  atomic.Pointer[error] // see StopServing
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
	sources.Repeated = c.Retry.Window > 0
	if c.Upstream != nil && c.Private != nil {
		c.Upstream = sources
	}

	// The fetcher depends on the resolver, but the resolver also needs the fetcher to open zips. A
	// closure over this variable breaks the cycle.
	var fetcher *fetch.Fetcher
	resolver := resolve.New(resolve.Config{Settings: c.Settings, Index: c.Index, Upstream: c.Upstream, Peers: c.Peers,
		Private: c.Private, Shadowed: c.Shadowed, Flights: flights, Retry: c.Retry,
		Events: events, Log: c.Log, Metrics: c.Metrics,
		OpenZip: func(ctx context.Context, man artifact.Manifest) (*os.File, error) {
			return fetcher.OpenZip(ctx, man)
		},
		CannotLog: func(ctx context.Context) bool { return c.gosumdb(ctx) != "" && c.Starved() != nil }})

	guard := newGuard(&c, resolver)
	fetcher, err = fetch.New(fetch.Config{Upkeep: c.Upkeep, Site: c.Site, Index: c.Index, Store: c.Store,
		Upstream: c.Upstream, Checksums: c.Checksums, Peers: c.Peers, Proofs: c.Proofs, Private: c.Private,
		Resolver: resolver, Guard: guard, Flights: flights, Load: metrics, RetryFor: c.Retry.Window,
		PassThrough: c.OnQuorumLoss == passThrough, CheckSpace: c.CheckSpace, Starved: c.Starved,
		Events: events, Log: c.Log, Metrics: c.Metrics, Step: c.Step})
	if err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}

	filter := offer.New(offer.Config{Guard: guard, Resolver: resolver, Fetcher: fetcher, Private: c.Private,
		OwnSumDB: c.OwnSumDB, Starved: c.Starved, ClientWait: flights.ClientWait, Retry: c.Retry})
	prefetcher := prefetch.New(prefetch.Config{Fetch: fetcher.FetchAhead, Flights: flights, Private: c.Private,
		Metrics: c.Metrics, Off: c.Upstream == nil || c.NoLookAhead})

	m := &Mirror{
		Server:     fetcher.Blobs,
		config:     c,
		metrics:    metrics,
		ids:        newRequestIDs(),
		hot:        hotCache{lru.New[string, *hotAnswer](c.HotBytes), guard, c.Requested},
		absentFor:  absentCacheControl(resolver.Settings().NegativeTTL),
		flights:    flights,
		sources:    sources,
		guard:      guard,
		filter:     filter,
		resolver:   resolver,
		fetcher:    fetcher,
		prefetcher: prefetcher,
	}
	m.draining, m.drain = context.WithCancel(context.Background())
	m.repacked = newRepacked(&c, resolver, fetcher)

	registerCaches(c.Metrics, map[string]func() int64{"hot": m.hot.Bytes},
		resolver.CacheSizes(), prefetcher.CacheSizes())
	return m, nil
}

func newReporter(c *Config, m *metrics) *gate.Reporter {
	return &gate.Reporter{Log: c.Log, OnEvent: c.OnEvent, Failures: m.failures,
		Private: func(modulePath string) bool { return resolve.IsPrivate(c.Private, c.Index, modulePath) }}
}

func newGuard(c *Config, r *resolve.Resolver) *guard.Guard {
	view := r.ForGuard(c.Checksums)
	g := guard.Config{Private: c.Private, Access: c.Access, Removals: c.Removals, Blocks: c.Blocks, Policy: c.Policy,
		Shadowed: c.Shadowed, Catalog: view, Wait: r.Settings().StaleWait}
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

// QueryForPeer calls [resolve.Resolver.QueryForPeer], refusing modules that are not served here.
func (m *Mirror) QueryForPeer(ctx context.Context, op artifact.Op, path, query string) (artifact.Answer, error) {
	return m.resolver.QueryForPeer(ctx, op, module.Version{Path: path, Version: query}, func(path string) error {
		_, err := m.guard.AudienceOf(path)
		return err
	})
}

// StopServing makes all further requests fail with err, except on routes with Options.AfterStop. It
// is for a node whose data can no longer be trusted. Only the first call has an effect.
func (m *Mirror) StopServing(err error) { m.stopped.CompareAndSwap(nil, &err) }

// Drain makes /readyz return 503, so that load balancers stop sending requests. Requests that still
// arrive are served normally.
func (m *Mirror) Drain() { m.drain() }

// Draining reports whether Drain was called.
func (m *Mirror) Draining() bool { return m.draining.Err() != nil }

// Close drains the mirror, refuses new fetches, and waits for the running ones. When ctx is done,
// Close cancels them and returns an error. Their clients get 503 at once, so ctx should end just
// before the HTTP server is closed. The fetcher's background work must have ended. Stored
// artifacts are still served after Close.
func (m *Mirror) Close(ctx context.Context) error {
	m.Drain()
	m.prefetcher.Stop()
	defer m.prefetcher.Wait()
	defer m.repacked.Close()

	// Limit the wait for cancelled work, which may never finish if it is stuck in disk I/O.
	linger := 30 * time.Second
	if m.config.Store.Err() != nil {
		linger = 2 * time.Second
	}
	return m.flights.Close(ctx, linger)
}
