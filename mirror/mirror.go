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
// All other routes are in the node's route table; handlers.go and exchange.go wrap their handlers.
// The caller builds the parts in [Config] from these subpackages:
//
//	auth       who is the reader?
//	guard      may this client read this content?
//	fetch      which versions exist, and where do their bytes come from?
//	upstream   the sources: module proxies and git
//	store      this disk and the bucket, and the gate that verifies incoming artifacts
//	artifact   the types that all packages share
//	base       helpers that are independent of the protocol
//
// Three other subpackages build on this package: web serves the web UI, warm fetches modules on
// request, and accesslog writes the access log. The packages in remote talk to other mirrors, and
// mirrortest provides a fake upstream.
//
// Guarantees:
//
//   - An artifact is served only after this node's gate has verified it against a proven record.
//   - A published artifact is served permanently, with the same bytes, a strong ETag and ranges,
//     even while the upstream and the checksum database are down. The exceptions are removed and
//     refused versions (package guard), and zips that are evicted ([upkeep.Evictor]) or lost. Of
//     those, only the h1 is fixed.
//   - 404 means "known not to exist", because the go command then asks its next proxy. A failed
//     check of a go.mod or zip is 403. A malformed info or list, which has no checksum, is 502. An
//     outage is 503, and a timeout 504. See [StatusOf].
//   - A request that hits a transient failure of another host is retried, because the go command
//     never retries; see [Config.Retry]. Retries never delay the delivery of stored data.
//   - Clients may cache a list or @latest for one minute beyond its age in package resolve.
//   - Every response begins within ClientWait; the go command itself has no timeout. It then takes
//     as long as the client needs. The server must end a response that has stalled, with package
//     stall. Every queue, cache and body is bounded.
//   - Without a quorum, all committed artifacts are served. New ones are 503, or are sent
//     uncommitted with [fetch.Config.PassThrough]. A private version is 503 until it is committed.
//   - The upstream gets only the module path, version and query of a request. It learns nothing
//     about private modules, which come from their own sources.
package mirror

import (
	"context"
	"fmt"
	"sync/atomic"

	"modmirror/mirror/base/lru"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// Mirror is the [http.Handler] of the GOPROXY protocol.
type Mirror struct {
	config               Config
	metrics              *Traffic
	hot                  hotCache
	notFoundCacheControl []string // Cache-Control of a cacheable 404
	guard                *guard.Guard
	resolver             *resolve.Resolver
	fetcher              *fetch.Fetcher

	rejectedLines, slowLines *lineLimit // see logRequest

	stopErr  atomic.Pointer[error] // see StopServing
	draining context.Context       // cancelled by Drain
	drain    context.CancelFunc
}

// New returns a Mirror. The caller must call Close.
func New(c Config) (*Mirror, error) {
	if err := c.complete(); err != nil {
		return nil, fmt.Errorf("mirror: %w", err)
	}

	m := &Mirror{
		config:  c,
		metrics: c.Traffic,
		hot: hotCache{
			Cache:        lru.New[string, *hotAnswer](c.HotBytes),
			guard:        c.Guard,
			onZipRequest: c.Requested,
		},
		notFoundCacheControl: absentCacheControl(c.Resolver.Settings().NegativeTTL),
		guard:                c.Guard,
		resolver:             c.Resolver,
		fetcher:              c.Fetcher,
		rejectedLines:        newLineLimit(),
		slowLines:            newLineLimit(),
	}
	m.draining, m.drain = context.WithCancel(context.Background())

	registerCaches(c.Metrics, map[string]func() int64{"hot": m.hot.Bytes},
		c.Resolver.CacheSizes(), c.Prefetcher.CacheSizes())
	return m, nil
}

// Guard returns the mirror's access checker, for use by web pages and commands.
func (m *Mirror) Guard() *guard.Guard { return m.guard }

// StopServing makes all further requests fail with err, except on routes with Options.AfterStop. It
// is for a node whose data can no longer be trusted. Only the first call has an effect.
func (m *Mirror) StopServing(err error) { m.stopErr.CompareAndSwap(nil, &err) }

// Drain makes /readyz return 503, so that load balancers stop sending requests. Requests that still
// arrive are served normally.
func (m *Mirror) Drain() { m.drain() }

// Drained returns a channel that is closed by Drain.
func (m *Mirror) Drained() <-chan struct{} { return m.draining.Done() }

// Draining reports whether Drain was called.
func (m *Mirror) Draining() bool { return m.draining.Err() != nil }

// Close drains the mirror, refuses new fetches, and waits for the running ones. When ctx is done,
// Close cancels them and returns an error. Their clients get 503 at once, so ctx should expire just
// before the HTTP server is closed. The caller must first stop any background work that it runs on
// the fetcher. Stored artifacts are still served after Close.
func (m *Mirror) Close(ctx context.Context) error {
	m.Drain()
	m.config.Prefetcher.Stop()
	defer m.config.Prefetcher.Wait()
	defer m.config.Repacked.Close()

	return m.fetcher.Close(ctx)
}
