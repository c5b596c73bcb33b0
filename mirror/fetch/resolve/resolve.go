// Package resolve determines which versions of a module exist. It provides the answers that can
// change over time: lists, @latest, queries such as a branch name, and "not found"
// (go.dev/ref/mod#goproxy-protocol).
//
//   - A list has the upstream's versions and the held ones, whose go.mod and zip are stored.
//   - While the upstream answers, a list or @latest is younger than twice [Settings.ListTTL].
//     While it is down, the last answer is served at any age (pathcache.go). A single failure is
//     not an outage: the request is retried immediately (outage.go).
//   - The owner of a module path asks the upstream for the whole cluster. Lists and @latest go
//     through the Raft log, so all nodes agree once they have applied it.
//   - A held version can be installed in an outage. It always has an info (outage.go), and the
//     paths of its packages are still "not found" (nomodule.go).
//
// Concurrent identical requests share one operation, called a flight. A flight that asks the owner
// may in turn join one with the key "upstream …", which contacts no peer. Requests from peers join
// only the second kind, so two nodes cannot deadlock.
//
// The answers are unfiltered. Package offer removes the versions that a client must not get.
package resolve

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/guard/shadow"
	"modmirror/mirror/store/gate"
)

// Upstream answers /@v/list, /@latest and /@v/QUERY.info with bodies of bounded size. Its methods
// must return promptly when their context is cancelled. An error matches [io/fs.ErrNotExist] only
// if the upstream responded with "not found".
type Upstream interface {
	Versions(ctx context.Context, path string) ([]byte, error)
	Latest(ctx context.Context, path string) ([]byte, error)
	Query(ctx context.Context, path, query string) ([]byte, error)
}

// Peers are the other nodes of the cluster. Their answers are checked like those of an upstream.
type Peers interface {
	// Ask calls [Resolver.QueryForPeer] on the owner of path, or on the next node that answers. If
	// ok is false, this node must ask the upstream itself, and err may say why the peers failed.
	Ask(ctx context.Context, op artifact.Op, path, query string) (a artifact.Answer, ok bool, err error)
}

// Settings holds the timeouts and cache sizes of a Resolver. A zero field selects the default.
type Settings struct {
	ListTTL     time.Duration // age at which a list, @latest or query is refreshed; default 1m
	ListBudget  time.Duration // time limit for the upstream, which may search for a minute; default 75s
	StaleWait   time.Duration // how long a client waits if there is an older answer; default 3s
	NegativeTTL time.Duration // how long "not found" is cached; default 30s, at most MaxNegativeTTL
	// ListBytes is the size limit of each of the three caches: lists, @latest and queries. The
	// default is 32 MiB.
	ListBytes int64
}

// Config configures a Resolver. A field is required unless its comment says what nil means.
type Config struct {
	Settings
	Index    Index
	Upstream Upstream       // nil if the mirror is offline
	Peers    Peers          // nil if the node has no peers
	Private  *private.List  // if nil, all modules are public
	Shadowed *shadow.Finder // finds stored public versions of private paths; may be nil
	Flights  *flight.Group
	Retry    retry.Loop // used only with [retry.Briefly]; longer retries are up to the caller

	// OpenZip opens the zip of a held version. The file is nil if this node has no disk space for
	// it.
	OpenZip func(context.Context, artifact.Manifest) (*os.File, error)
	// CannotLog reports whether the cluster runs its own checksum database and currently cannot add
	// records to it.
	CannotLog func(context.Context) bool

	Events  *gate.Reporter
	Log     *slog.Logger
	Metrics prometheus.Registerer // may be nil
}

// Resolver resolves and caches lists, @latest and queries. It is safe for concurrent use.
type Resolver struct {
	Catalog // the catalog as clients may see it
	config  Config
	visible visibleIndex
	stale   *prometheus.CounterVec

	list, latest *pathCache
	queries      epochCache[*resolvedQuery] // by queryKey
	absent       epochCache[absence]        // "not found" errors, including for artifacts, by flight key
	noModules    *noModules
	silent       *lru.Cache[string, bool]  // versions whose info the upstream recently failed to send
	answered     atomic.Pointer[time.Time] // when the upstream last answered any request
}

// New returns a Resolver.
func New(c Config) *Resolver {
	c.ListTTL = cmp.Or(max(c.ListTTL, 0), time.Minute)
	c.ListBudget = cmp.Or(max(c.ListBudget, 0), 75*time.Second)
	c.StaleWait = cmp.Or(max(c.StaleWait, 0), 3*time.Second)
	c.NegativeTTL = min(cmp.Or(max(c.NegativeTTL, 0), 30*time.Second), MaxNegativeTTL)
	c.ListBytes = cmp.Or(max(c.ListBytes, 0), 32<<20)
	if c.Upstream != nil {
		c.Upstream = retrying{c.Upstream, c.Retry}
	}

	var metrics metric.Set
	stale := metrics.CounterVec("modmirror_mirror_stale_answers_total",
		"Lists and @latest answered with an older state because the upstream did not answer.", "class")
	metrics.MustRegister(c.Metrics)

	visible := visibleIndex{c.Index, c.Private, c.Shadowed}
	r := &Resolver{
		Catalog: Catalog{visible},
		config:  c,
		visible: visible,
		queries: newEpochCache[*resolvedQuery](c.Private, c.ListBytes),
		absent:  newEpochCache[absence](c.Private, negativeBytes),
		silent:  lru.New[string, bool](negativeBytes),
		stale:   stale,
	}
	r.list = newPathCache(r, artifact.OpList, "list", listSource{r})
	r.latest = newPathCache(r, artifact.OpLatest, "latest", latestSource{r})
	r.noModules = newNoModules(&r.config, r.list)
	return r
}

// Settings returns the Resolver's settings, with the defaults filled in.
func (r *Resolver) Settings() Settings { return r.config.Settings }

// IsOffline reports whether there is no upstream.
func (r *Resolver) IsOffline() bool { return r.config.Upstream == nil }

// CacheSizes maps the metric label of each cache to a function that returns its size in bytes.
func (r *Resolver) CacheSizes() map[string]func() int64 {
	return map[string]func() int64{"list": r.list.memory.Bytes, "latest": r.latest.memory.Bytes,
		"query": r.queries.Bytes, "absent": r.absent.Bytes}
}

// Answer is the body of a list or an info. Requests share it, so it must not be changed.
type Answer struct {
	Body   []byte
	Length []string // value of the Content-Length header, so that a hit need not allocate it
}

// NewAnswer returns the Answer with that body.
func NewAnswer(body []byte) *Answer { return &Answer{body, []string{strconv.Itoa(len(body))}} }

// cost returns the answer's approximate memory use, in bytes.
func (a *Answer) cost() int64 { return int64(cap(a.Body)) + 128 }

// List returns the versions of a module, one per line. If cachedOnly is true, it does not use the
// network.
func (r *Resolver) List(ctx context.Context, path string, cachedOnly bool) (*Answer, artifact.Outcome, error) {
	return r.list.get(ctx, path, cachedOnly)
}

// Latest is like [Resolver.List], but returns the info of the latest version.
func (r *Resolver) Latest(ctx context.Context, path string, cachedOnly bool) (*Answer, artifact.Outcome, error) {
	return r.latest.get(ctx, path, cachedOnly)
}

// cacheOf returns the cache for OpList or OpLatest.
func (r *Resolver) cacheOf(op artifact.Op) *pathCache {
	if op == artifact.OpList {
		return r.list
	}
	return r.latest
}

// Published must be called after an artifact of mv was published in this node's catalog.
func (r *Resolver) Published(ctx context.Context, mv module.Version) {
	r.list.published(ctx, mv)
	r.latest.published(ctx, mv)
	// Stop here for a hidden private module. The requests below would leak its path to the
	// upstream.
	if r.visible.hides(ctx, mv) {
		return
	}

	r.noModules.published(mv)
	if !r.IsOffline() && r.isListedAsNoModule(ctx, mv.Path) {
		r.list.refreshLater(mv.Path)
	}
}

// UpdateLists adds the newly held versions of a module to its cached list and @latest.
func (r *Resolver) UpdateLists(ctx context.Context, path string) {
	r.list.published(ctx, module.Version{Path: path})
	r.latest.published(ctx, module.Version{Path: path})
}

// Relisted must be called after a Raft log entry has changed the listing of path in the catalog. It
// makes the next request for that path reread the catalog. An empty path means all modules.
// Relisted does not block.
func (r *Resolver) Relisted(path string) {
	for _, p := range []*pathCache{r.list, r.latest} {
		if path != "" {
			p.epoch(path).Add(1)
			continue
		}
		for i := range p.epochs {
			p.epochs[i].Add(1)
		}
	}
}

// QueryForPeer answers [Peers.Ask] with the upstream's answer, from memory if that is fresh. It
// asks no peer. mayRead must refuse the modules that this node does not serve.
func (r *Resolver) QueryForPeer(ctx context.Context, op artifact.Op, mv module.Version,
	mayRead func(path string) error) (artifact.Answer, error) {
	req := artifact.Request{Op: op, Module: mv}
	// The guard queries a canonical version to learn its tag's commit. Such a request must be
	// validated as a request for an info.
	if op == artifact.OpQuery && mv.Version != "" && artifact.IsCanonical(mv) {
		req.Op, req.Kind = artifact.OpArtifact, artifact.Info
	}
	isPush := op == artifact.OpList && mv.Version == pushQuery
	if isPush {
		req.Module.Version = ""
	}

	switch err := cmp.Or(req.Validate(), mayRead(mv.Path)); {
	case err != nil:
		return artifact.Answer{}, err
	case r.IsOffline():
		return artifact.Answer{}, fmt.Errorf("%s: %w", mv.Path, artifact.ErrOffline)
	case isPush:
		r.forgetRepository(ctx, mv.Path)
		return artifact.Answer{}, nil
	case op == artifact.OpList || op == artifact.OpLatest:
		return r.cacheOf(op).answerPeer(ctx, mv.Path)
	}

	q, err := r.queryHere(ctx, mv)
	if err != nil {
		return artifact.Answer{}, err
	}
	return artifact.Answer{Body: q.Body, Age: time.Since(q.at)}, nil
}

// refreshSlots returns the semaphore that limits refreshes. In a cluster, a refresh asks the owner
// first and may then need a slot in Flights.Small to ask the upstream. It must not already hold one
// of those.
func (r *Resolver) refreshSlots() fairshare.Taker {
	if r.config.Peers != nil {
		return r.config.Flights.Asks
	}
	return r.config.Flights.Small
}

// askOwner asks the node that owns a module path, and parses its answer. If this node is the owner,
// or no peer responds, it calls the here function instead. An invalid answer raises an alarm.
func askOwner[T any](ctx context.Context, r *Resolver, op artifact.Op, mv module.Version, here func() (*T, error),
	parse func(mv module.Version, body []byte, at time.Time) (*T, error)) (*T, error) {
	a, ok, err := r.config.Peers.Ask(ctx, op, mv.Path, mv.Version)
	switch {
	case !ok && ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case !ok:
		v, ownErr := here()
		return v, retry.WithPeerError(ownErr, err)
	case err != nil:
		return nil, err
	}

	v, err := parse(mv, a.Body, time.Now().Add(-max(a.Age, 0)))
	if err != nil {
		err = fmt.Errorf("from peer %s: %w", a.From, err)
		r.config.Events.Alarm("peer", gate.FailPeer, err, gate.Event{Module: module.Version{Path: mv.Path}, Source: a.From})
		return nil, err
	}
	return v, nil
}
