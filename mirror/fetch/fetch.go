// Package fetch gets the bytes of an artifact: from this disk, a peer, the bucket, the owner or the
// upstream.
//
//	Get → openStored | fetchFromPeer                              a published artifact
//	    → fetchOnce → askOwner | fetchUpstream → ingest → gate    a new or a lost one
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
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/guard"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// Peers are the other nodes of the cluster. Resolve must return promptly when ctx is cancelled.
type Peers interface {
	// Resolve calls [Fetcher.FetchForPeer] on the owner of mv, or on the next node that responds.
	// If ok is true, any error comes from that node and keeps its [artifact.ErrorClass]. If ok is
	// false, this node must fetch the artifact itself, and err may say why the peers failed.
	Resolve(ctx context.Context, mv module.Version, k artifact.Kind) (man artifact.Manifest, ok bool, err error)
}

// maxInspections limits how many possibly damaged blobs are checked concurrently.
const maxInspections = 4

// Config configures a Fetcher. A field is required unless its comment says that it may be nil.
type Config struct {
	Index     resolve.Index
	Changes   upkeep.Catalog // signals commits; may be nil
	Store     *store.Store
	Upstream  gate.Upstream  // may be nil if the mirror is offline
	Checksums gate.Checksums // may be nil if the mirror is offline
	Peers     Peers          // nil if the node has no peers
	Private   *private.List  // if nil, all modules are public
	Resolver  *resolve.Resolver
	Guard     *guard.Guard
	Gate      *gate.Gate
	Puller    *transfer.Puller
	Syncer    *upkeep.Syncer
	Pending   *PendingQueue
	Flights   *flight.Group

	AcquireLimit int64        // rate limit of Acquire in bytes/s; 0, or at least MinAcquireLimit
	PassThrough  bool         // without a quorum, serve verified public artifacts uncommitted
	Starved      func() error // returns an error while this node cannot receive commits
	DiskSteps    *trace.Trace // this node's writes of commits; may be nil

	// NoOtherCopies is true if only the upstream has the blobs that are missing from this disk. A
	// request then asks neither a peer nor the bucket.
	NoOtherCopies bool
	// Pin keeps the zip of mv from being evicted until unpin is called. It may be nil.
	Pin func(mv module.Version) (unpin func())

	// Brake stops prefetch while the upstream limits the rate of requests. It may be nil.
	Brake *retry.Brake

	// DropLost takes a lost zip out of the catalog, unless the version has another one by now.
	DropLost func(ctx context.Context, mv module.Version, zip artifact.Ref) error

	// Frozen returns an error while a fork has frozen a checksum database.
	Frozen func(context.Context) error

	// AsyncCommit reports whether this node fetches a public version itself, and serves it before the
	// commit; see [artifact.Request.Async]. It may be nil, and needs PassThrough.
	AsyncCommit func(module.Version) bool

	Events  *gate.Reporter
	Log     *slog.Logger
	Metrics prometheus.Registerer // may be nil
}

// Fetcher finds and fetches the artifacts of one node. It is safe for concurrent use.
type Fetcher struct {
	Slow SlowDownloads

	config       Config
	catalog      resolve.Catalog
	gate         *gate.Gate
	pending      *PendingQueue
	reviews      reviews
	priorities   *priorities
	acquireLimit gate.Pacer     // may be nil
	inspections  task.Semaphore // limits the checks of blobs that seem damaged
	uploads      *fairshare.Pool
}

// New returns a Fetcher. The caller runs [Fetcher.CommitPending] in the background.
func New(c Config) (*Fetcher, error) {
	f := &Fetcher{
		Slow:         SlowDownloads{flights: c.Flights, private: c.Private},
		config:       c,
		catalog:      resolve.Catalog{Index: c.Index},
		gate:         c.Gate,
		pending:      c.Pending,
		priorities:   newPriorities(),
		acquireLimit: transfer.NewLimiter(c.AcquireLimit),
		inspections:  make(task.Semaphore, maxInspections),
		uploads:      fairshare.New(maxUploads),
	}
	return f, f.registerBacklog(c.Metrics)
}

// Close refuses new fetches, and waits for the running ones. When ctx is done, Close cancels them
// and returns an error.
func (f *Fetcher) Close(ctx context.Context) error {
	defer f.config.Events.Flush()

	// Limit the wait for cancelled work, which may never finish if it is stuck in disk I/O.
	linger := 30 * time.Second
	if f.config.Store.Err() != nil {
		linger = 2 * time.Second
	}
	return f.config.Flights.Close(ctx, linger)
}
