// Package fetch gets the bytes of an artifact: from this disk, a peer, the bucket, the owner or the
// upstream.
//
//	Get → openStored | fetchFromPeer                                 a published artifact
//	    → fetchMissing → askOwner | fetchUpstream → ingest → gate    a new or a lost one
//
// Concurrent requests for an artifact share one operation, called a flight. Each version also has
// an owner, the node that fetches it from the upstream for the whole cluster.
//
// A client's request joins the flight with the key "ask …", which asks the owner. That flight may
// in turn join a second one, which downloads from the upstream. Requests from peers join only the
// second. If two nodes each believe that the other is the owner, they therefore both download, and
// do not deadlock.
//
//   - Every byte has passed this node's gate, whatever its source.
//   - A quorum of the voters has a blob before its manifest is committed. The syncer then pulls it
//     to all other nodes; a client's request does so at once.
//   - A published artifact is never "not found". If its bytes are lost, it is reported as
//     temporarily unavailable.
//   - Without a quorum, new artifacts are unavailable, or pending with [Config.PassThrough].
//   - With [Config.AsyncCommit], a new public artifact is pending until its background commit.
//   - A node without disk space stores no more blobs. Its peers fetch for its clients, and it
//     passes the verified bytes on.
//
// The package does not check read permissions. Use [modmirror/mirror.Mirror.Open] for that.
//
// The packages below it:
//
//	resolve   which versions exist? Lists, @latest, queries, and "no such module"
//	offer     which of them is a client offered, given the rules and any outage?
//	prefetch  which files will the client ask for next?
//	transfer  copies of blobs from peers and the bucket
package fetch

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/guard"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// Peers are the other nodes of the cluster. All methods must return promptly when their context is
// cancelled.
type Peers interface {
	gate.Spreader
	transfer.Peers
	// Resolve calls [Fetcher.FetchForPeer] on the owner of mv, or on the next node that responds.
	// If ok is true, any error comes from that node and keeps its [artifact.ErrorClass]. If ok is
	// false, this node must fetch the artifact itself, and err may say why the peers failed.
	Resolve(ctx context.Context, mv module.Version, k artifact.Kind) (man artifact.Manifest, ok bool, err error)
}

// Upkeep configures the background work on the store. All fields are optional.
type Upkeep struct {
	Changes upkeep.Catalog // the catalog changes that the syncer follows
	// Node is this node's id. The sequence numbers in Changes are valid only on this node.
	Node string
	// Databases identifies the checksum databases that this node uses. Changes omits versions whose
	// record comes from any other database.
	Databases    string
	Scrub        upkeep.ScrubberConfig  // the caller sets only Every, Limit and Checks
	Garbage      upkeep.CollectorConfig // New sets Store, IsPending, Log and Metrics
	Bucket       *transfer.Bucket       // an additional source of published blobs
	PullLimit    int64                  // rate limit of background pulls in bytes/s; 0 means none
	AcquireLimit int64                  // rate limit of Acquire; if set, at least MinAcquireLimit

	// Placement and Origin are set if the node keeps only some zips; see [upkeep.SyncerConfig].
	Placement func(context.Context) (upkeep.Placement, error)
	Origin    string
}

// maxInspections limits how many possibly damaged blobs are checked concurrently.
const maxInspections = 4

// Load reports client activity, so that background work can yield to it.
type Load interface {
	// Busy reports whether a request is being answered.
	Busy() bool
	// Answered returns how many requests from go commands have been answered so far.
	Answered() uint64
}

// Config configures a Fetcher. A field is required unless its comment says that it may be nil.
type Config struct {
	Upkeep
	SiteConfig
	Index     resolve.Index
	Store     *store.Store
	Upstream  gate.Upstream  // nil if the mirror is offline
	Checksums gate.Checksums // may be nil if Upstream is nil
	Peers     Peers          // nil if the node has no peers
	Proofs    gate.Prover    // may be nil if Peers is nil
	Private   *private.List  // if nil, all modules are public
	Resolver  *resolve.Resolver
	Guard     *guard.Guard
	Flights   *flight.Group
	Load      Load

	RetryFor    time.Duration          // see [transfer.Config]
	PassThrough bool                   // without a quorum, serve verified public artifacts uncommitted
	CheckSpace  func(need int64) error // see [gate.Config]
	Starved     func() error           // returns an error while this node cannot receive commits

	// Frozen returns an error while a fork has frozen a checksum database.
	Frozen func(context.Context) error

	// AsyncCommit reports whether this node fetches a public version itself, and serves it before the
	// commit; see [artifact.Request.Async]. It may be nil, and needs PassThrough.
	AsyncCommit func(module.Version) bool
	Verified    func(module.Version, artifact.Kind, []byte) // see [gate.Config]

	Events  *gate.Reporter
	Log     *slog.Logger
	Metrics prometheus.Registerer // may be nil
	Step    func(step string)     // called after each step, for tests
}

// Fetcher finds and fetches the artifacts of one node. It is safe for concurrent use.
type Fetcher struct {
	// The caller runs Syncer, its scrubber, Garbage and CommitPending in the background.
	Syncer  *upkeep.Syncer
	Garbage *upkeep.Collector
	Blobs   *transfer.Server

	config       Config
	catalog      resolve.Catalog
	gate         *gate.Gate
	puller       *transfer.Puller
	pending      *pendingQueue
	reviews      reviews
	priorities   *priorities
	acquireLimit *rate.Limiter  // may be nil
	inspections  task.Semaphore // limits the checks of blobs that seem damaged
}

// New returns a Fetcher with its gate, syncer and garbage collector. It starts no goroutines.
func New(c Config) (_ *Fetcher, err error) {
	f := &Fetcher{
		config:       c,
		catalog:      resolve.Catalog{Index: c.Index},
		pending:      newPendingQueue(c.Store.Dir(), c.Log),
		priorities:   newPriorities(),
		acquireLimit: transfer.NewLimiter(c.AcquireLimit),
		inspections:  make(task.Semaphore, maxInspections),
	}

	c.Garbage.Store = c.Store
	c.Garbage.IsPending = f.pending.hasBlob
	c.Garbage.Log, c.Garbage.Metrics = c.Log, c.Metrics
	if f.Garbage, err = upkeep.NewCollector(c.Garbage); err != nil {
		return nil, err
	}
	if f.gate, err = gate.New(f.gateConfig()); err != nil {
		return nil, err
	}

	f.puller = transfer.NewPuller(transfer.Config{
		Peers:      c.Peers,
		Bucket:     c.Bucket,
		Manifest:   f.catalog.Manifest,
		Store:      c.Store,
		Gate:       f.gate,
		Flights:    c.Flights,
		CheckSpace: c.CheckSpace,
		RetryFor:   c.RetryFor,
		Limit:      c.PullLimit,
		Events:     c.Events,
		Log:        c.Log,
		Metrics:    c.Metrics,
		Step:       c.Step,
	})
	damaged := func(d artifact.Digest, why error) { f.reportDamage(d, upkeep.ByPeer, why) }
	f.Blobs = transfer.NewServer(f.puller, damaged, c.Load.Busy)

	if f.Syncer, err = upkeep.NewSyncer(f.syncerConfig()); err != nil {
		return nil, err
	}

	removePendingFiles(c.Store, c.Log)
	if err := f.pending.load(); err != nil {
		return nil, fmt.Errorf("read the backlog of uncommitted files: %w", err)
	}
	return f, f.registerBacklog(c.Metrics)
}

// gateConfig returns the gate's configuration. The callbacks reach f.Syncer through closures,
// because the syncer depends on the gate and is therefore created later.
func (f *Fetcher) gateConfig() gate.Config {
	c := &f.config
	return gate.Config{
		Catalog:    c.Index,
		Store:      c.Store,
		Upstream:   c.gateUpstream(),
		Checksums:  c.Checksums,
		Sums:       c.Sums,
		Replaces:   c.ForgetZip != nil,
		Spreader:   c.Peers,
		Prover:     c.Proofs,
		Private:    c.Private,
		CheckSpace: c.CheckSpace,
		Reserve:    f.Garbage.Reserve,
		Stored:     func(d artifact.Digest, fromUpstream bool) { f.Syncer.Stored(d, fromUpstream) },
		Condemn: func(ctx context.Context, d artifact.Digest, why error) {
			_, _ = f.Syncer.Condemn(ctx, d, upkeep.ByPeer, why)
		},
		Verified:   c.Verified,
		Forged:     f.reportForged,
		Admissions: c.Flights.MaxZipFetches,
		Checks:     c.Flights.Checks,
		Lagging:    c.Flights.Lagging,
		// Time out before the fetch does, so that a waiting peer still learns the reason.
		RecordWait: c.Flights.FetchBudget * 4 / 5,
		Reporter:   c.Events,
		Log:        c.Log,
		Metrics:    c.Metrics,
		Step:       c.Step,
	}
}

func (f *Fetcher) syncerConfig() upkeep.SyncerConfig {
	c := &f.config
	syncer := upkeep.SyncerConfig{
		Store:     c.Store,
		Gate:      f.gate,
		Catalog:   c.Changes,
		Node:      c.Node,
		Databases: c.Databases,
		Manifest:  f.catalog.Manifest,
		Pull:      f.refill,
		Read:      f.notePublished,
		Placement: c.Placement,
		Origin:    c.Origin,
		Scrub:     c.Scrub,
		Reporter:  c.Events,
		Log:       c.Log,
		Metrics:   c.Metrics,
		Step:      c.Step,
	}

	syncer.Scrub.Busy = c.Load.Busy
	if c.Garbage.Names != nil {
		syncer.Settle = c.Garbage.Names.Settle
	}
	if _, ok := c.Peers.(transfer.BulkPeers); ok {
		syncer.PullZips = f.puller.RefillZips
	}
	return syncer
}
