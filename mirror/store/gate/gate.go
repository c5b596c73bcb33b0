// Package gate is the only way into the store. It accepts an artifact only if its go.sum hash
// matches a record that is proven to be in a checksum database. The gate trusts neither upstreams
// nor peers.
//
// [Gate.Ingest] takes an artifact from an upstream through six steps. [Gate.Admit] takes a blob
// from a peer through the first four. [Gate.Open] opens a stored blob for its version.
//
//	step         action                                  a crash leaves
//	1 record     get the record and prove it             nothing
//	2 download   stream the bytes to a draft             a file in tmp/, removed at the next start
//	3 check      compare with the record, check the zip  the same
//	4 store      fsync, rename, fsync the directory      an unreferenced blob, which is not served
//	5 spread     copy to voters, during steps 3 and 4    the same, also on peers, which check it too
//	6 publish    commit the manifest                     a published artifact
//
// So an artifact is either fully published or absent. A crash needs no recovery, because the next
// request repeats the missing steps. The hashes are known before a zip is downloaded. An info or
// go.mod is fetched during step 1 (early.go), and never causes the download of a zip. A zip is
// committed with the go.mod that it contains (zipmod.go), and an info with a prefetched one
// (companion.go).
//
// A private version is not in any public checksum database. Its first ingest fetches go.mod, info
// and zip together, and computes the record after step 3 (private.go). A single Raft command
// publishes all of them. After a crash before that commit, the next ingest starts over.
// A version that a client uploads takes the same steps (upload.go).
//
// Two nodes may accept different bytes for one artifact, such as an info with a different
// timestamp, or a repacked zip with the same h1. The catalog keeps whichever is published first.
// Without a quorum, Ingest returns an [UncommittedError] with the verified artifact. The caller can
// serve it, and call [Gate.Publish] later. Private artifacts are never returned that way, because
// no checksum database fixes their hashes. The two sides of a network partition could otherwise
// serve different contents.
package gate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// Catalog holds the published manifests.
type Catalog interface {
	// Manifest returns the manifest of m, or an error that matches [io/fs.ErrNotExist].
	Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error)
	// CommitVersion commits p, and returns the merged manifest once this node has applied it. Artifacts
	// that were published earlier are not replaced. An error matches artifact.ErrConflict,
	// ErrVerification or ErrUnavailable.
	CommitVersion(ctx context.Context, p artifact.Publication) (artifact.Manifest, error)
}

// Upstream is where artifacts come from.
type Upstream interface {
	// Open returns the version from which its artifacts are fetched. It sends no request.
	Open(m module.Version) artifact.Revision
}

// Checksums is the checksum database.
type Checksums interface {
	// Record returns the record of m, proven against a tree head in the catalog. The error matches
	// [io/fs.ErrNotExist] if the database does not contain m.
	Record(ctx context.Context, m module.Version) (artifact.Record, error)
}

// RecordFunc looks up the record of a version, like [Checksums].
type RecordFunc func(context.Context, module.Version) (artifact.Record, error)

// Spreader copies blobs to other nodes.
type Spreader interface {
	// Spread starts copying body to other voters, while the caller checks it. Reads of body fail
	// after Wait or Cancel has returned.
	Spread(ctx context.Context, man artifact.Manifest, k artifact.Kind, ref artifact.Ref,
		body io.ReaderAt) artifact.Spreading
}

// Prover checks manifests against the tree heads that the cluster has committed.
type Prover interface {
	// Proven returns nil if a committed tree head includes the record of man. Otherwise the error
	// matches artifact.ErrVerification, or artifact.ErrUnavailable if this node lacks the head.
	Proven(ctx context.Context, man artifact.Manifest) error
}

// Config configures a Gate. Fields are required unless their comment gives a default.
type Config struct {
	Catalog   Catalog
	Store     *store.Store
	Upstream  Upstream  // may be nil if Ingest is never called
	Checksums Checksums // may be nil if Ingest is never called
	Spreader  Spreader  // nil if there are no other nodes
	// If Prover is nil, Admit accepts blobs only for versions that are already in the catalog.
	Prover Prover
	// QuickRecord is like Checksums.Record, but leaves it to Catalog.CommitVersion to make the record's proof
	// durable. If it is set, Ingest uses it.
	QuickRecord RecordFunc

	// Companions is true if a go.mod may be prefetched beside its info; see companion.go.
	Companions bool
	// Brake stops that prefetch while the upstream limits the rate of requests. It may be nil.
	Brake *retry.Brake

	// PassThrough is true if the caller serves the artifact of an [UncommittedError]. Ingest then
	// returns that error while a slow copy to the peers continues.
	PassThrough bool

	// Private lists the private modules. If it is nil, all modules are public.
	Private *private.List
	// Sums is the source of the checksums of private versions; see signed.go. If it is nil, the gate
	// computes them.
	Sums Sums
	// NoZipProbe is true if the upstream answers the lookups of records too. Probing it for a zip
	// during a slow lookup would only make it send the zip twice; see [SlowRecord].
	NoZipProbe bool

	// CheckRemoved returns an [*artifact.RemovedError] for a removed version. It may be nil.
	CheckRemoved func(context.Context, module.Version) error
	// CheckSpace returns [artifact.ErrNoSpace] if the given number of bytes would not fit on the
	// disk. An argument of 0 asks whether the disk is full. It must not block on disk I/O.
	CheckSpace func(need int64) error
	// Space reserves disk space for uploads and for blobs from peers. It may be nil.
	Space *disk.Space
	// Reserve keeps a blob from being collected until release is called.
	Reserve func(d artifact.Digest) (release func(), err error)
	// Stored is called for each stored blob.
	Stored func(d artifact.Digest, fromUpstream bool)
	// Verified is called between steps 4 and 6 of a fetch, with the contents of an info or go.mod. It
	// must not block, and may be nil.
	Verified func(mv module.Version, k artifact.Kind, contents []byte)
	// Condemn moves a damaged blob into quarantine.
	Condemn func(ctx context.Context, d artifact.Digest, why error)
	// Forged is called for each blob that has the committed digest but does not belong to its
	// version; see [IsForged].
	Forged func(man artifact.Manifest, k artifact.Kind)

	Checks     fairshare.Taker // limits concurrent zip checks
	Admissions int             // maximum number of concurrent calls to Admit
	// Lagging limits how many fetches may wait for a version to appear in the checksum database.
	Lagging *fairshare.Pool
	// RecordWait is how long a fetch waits for a version to appear in the checksum database.
	RecordWait time.Duration

	Reporter *Reporter
	Log      *slog.Logger
	Metrics  prometheus.Registerer // may be nil
	Step     func(step string)     // called after each step, for tests; may be nil
}

// Values for the fromUpstream argument of [Config.Stored]. An import counts as an upstream, and the
// bucket as a peer.
const (
	storedFromUpstream = true
	storedFromPeer     = false
)

// Gate verifies and stores artifacts. It is safe for concurrent use.
type Gate struct {
	config       Config
	log          *slog.Logger
	stageSeconds *prometheus.HistogramVec
	peerBytes    prometheus.Counter
	admitSlots   task.Semaphore
	partials     *partials
	forgeries    forgeryCache
	unrecorded   lru.Cache[module.Version, bool] // versions whose record did not arrive in time

	companionSlot task.Semaphore
	accompanied   lru.Cache[string, bool] // modules that have recently had a companion
}

// New returns a Gate.
func New(c Config) (*Gate, error) {
	if c.Upstream != nil && c.Checksums == nil || c.Spreader != nil && c.Prover == nil {
		return nil, errors.New("gate: an Upstream needs Checksums, and a Spreader needs a Prover")
	}

	g := &Gate{config: c, log: c.Log, admitSlots: make(task.Semaphore, c.Admissions), partials: newPartials(c.Store)}
	g.unrecorded = lru.New[module.Version, bool](unrecordedBytes)
	g.companionSlot, g.accompanied = make(task.Semaphore, 1), lru.New[string, bool](accompaniedBytes)
	if err := g.registerMetrics(c.Metrics); err != nil {
		return nil, fmt.Errorf("gate: %w", err)
	}
	return g, nil
}

func (g *Gate) stepDone(step string) {
	if g.config.Step != nil {
		g.config.Step(step)
	}
}

// CheckSpace calls [Config.CheckSpace].
func (g *Gate) CheckSpace(need int64) error { return g.config.CheckSpace(need) }

// checkNotRemoved refuses a zip whose version was removed while it arrived. The search for its copies
// may be over by now. Other errors of the check are no reason to lose a download.
func (g *Gate) checkNotRemoved(ctx context.Context, mv module.Version, k artifact.Kind) error {
	if k != artifact.Zip || g.config.CheckRemoved == nil {
		return nil
	}
	if err := g.config.CheckRemoved(ctx, mv); errors.As(err, new(*artifact.RemovedError)) {
		return err
	}
	return nil
}

// createClaimed returns a draft for which size bytes of the disk are reserved.
func (g *Gate) createClaimed(size, limit int64) (*store.Draft, error) {
	claim, err := g.config.Space.Claim(size)
	if err != nil {
		return nil, err
	}

	draft, err := g.config.Store.Create(limit)
	if err != nil {
		claim.Release()
		return nil, err
	}
	draft.Claim = claim
	return draft, nil
}
