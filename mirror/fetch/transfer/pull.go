// Package transfer moves published blobs between the nodes of a cluster, and from its bucket.
//
// A [Puller] gets the blobs that this node lacks: at once for a client (pull.go), in the
// background (refill.go), or for the other nodes of its zone (server.go). A [Server] answers the
// peers' requests. Peers and the bucket (bucket.go) are not trusted: [gate.Gate] verifies
// everything that they send. Background work yields to clients, but only for a bounded time.
package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

// Peers downloads blobs from the other nodes. Method calls and reads from a body must return
// promptly when the context is cancelled.
type Peers interface {
	// Fetch calls accept with the bytes of w.Ref from the nearest peer that has them. size is -1
	// if it is unknown, and source names the peer. The body may be [Slowed]. If the error of
	// accept matches artifact.ErrVerification, ErrMalformed or ErrUnavailable, Fetch tries the next
	// peer.
	//
	// Fetch succeeds when accept does, or when a concurrent Fetch or Admit has accepted the same
	// bytes. Otherwise it wraps the error returned by accept. The error matches [io/fs.ErrNotExist]
	// only if every peer reports that it lacks the blob.
	//
	// Fetch asks only the peers within w.Reach, or only w.From. It may omit the first w.Offset bytes,
	// and size then counts the rest. After a failure, it may keep other pulls of the blob waiting
	// until ctx is done, so that the caller can continue with w.From.
	//
	// Unless w.Relayed is set, Fetch may ask a peer of this zone to pull the blob first
	// ([Server.Relay]). If a client joins a background pull, Fetch calls w.Background.Promote.
	Fetch(ctx context.Context, w artifact.Want, accept func(body io.Reader, size int64, source string) error) error
}

// Slowed is a body from [Peers] or a [Bucket] that is rate limited, because it arrives over a shared
// link. After reading n bytes, the reader calls Pace, which blocks until it may read more. This
// delay does not count towards the sender's timeout.
type Slowed interface {
	Pace(ctx context.Context, n int) error
	// Background returns the transfer's priority, which is raised when a client starts waiting for
	// the data. The result may be nil.
	Background() *artifact.Background
}

// Config configures a Puller. A field is required unless its comment allows nil or 0.
type Config struct {
	Peers    Peers        // nil if the node has no peers
	Bucket   *Bucket      // may be nil; if Peers is nil too, only Relay may be called
	Upstream UpstreamFunc // may be nil
	Manifest func(context.Context, module.Version) (artifact.Manifest, error)
	Store    *store.Store
	Gate     *gate.Gate
	Flights  *flight.Group
	RetryFor time.Duration // how long failed pulls are retried ([retry.Host]); may be 0
	Limit    int64         // total rate limit of background pulls in bytes/s, or 0 for none

	Events  *gate.Reporter
	Log     *slog.Logger
	Metrics prometheus.Registerer // may be nil
	Step    func(step string)     // called after each step, for tests; may be nil
}

// Puller pulls blobs from peers. It is safe for concurrent use.
type Puller struct {
	config Config
	// peerFaults tracks how long pulls from peers have been failing. It is not used to delay
	// requests.
	peerFaults   *retry.Host
	slots        task.Semaphore // limits concurrent pulls on behalf of clients
	inMemorySlot task.Semaphore // allows one call of pullToMemory at a time
	clientPulls  atomic.Int64   // number of running pulls that clients are waiting for
	limit        gate.Pacer     // nil if Config.Limit is 0
	done, failed prometheus.Counter
}

// NewPuller creates a Puller and registers its metrics with c.Metrics.
func NewPuller(c Config) *Puller {
	if c.Step == nil {
		c.Step = func(string) {}
	}

	var metrics metric.Set
	pulls := metrics.CounterVec("modmirror_mirror_pulls_total",
		"Blobs pulled from other nodes or the bucket, by outcome.", "outcome")
	metrics.MustRegister(c.Metrics)

	return &Puller{
		config:       c,
		peerFaults:   retry.NewHost(c.RetryFor, nil),
		slots:        make(task.Semaphore, c.Flights.MaxZipFetches),
		inMemorySlot: make(task.Semaphore, 1),
		limit:        NewLimiter(c.Limit),
		done:         pulls.WithLabelValues("done"),
		failed:       pulls.WithLabelValues("failed"),
	}
}

// maxInMemory is the size limit for blobs that a node serves from memory when its disk is full.
const maxInMemory = 16 << 20

// Pull downloads, verifies and stores a published blob that a client is waiting for. Concurrent
// calls share one download. If the disk is full, Pull returns the verified contents instead of
// storing them.
func (p *Puller) Pull(ctx context.Context, man artifact.Manifest, k artifact.Kind) (contents []byte, err error) {
	if err := p.config.Store.Err(); err != nil {
		return nil, err
	}

	defer trace.Begin(ctx, trace.Pull).End()
	ctx, cancel := p.config.Gate.WhileWriting(ctx)
	defer cancel()

	w := artifact.Want{Module: man.Module, Kind: k, Ref: man.Ref(k)}
	job := p.config.Flights.Job("pull "+w.Ref.Digest.String(), p.config.Flights.ZipBudget, p.slots).For(k, man.Module)
	contents, _, err = flight.Do(ctx, job, func(ctx context.Context) ([]byte, error) {
		if f, err := p.config.Gate.Open(ctx, man, k); err == nil { // another pull has just stored the blob
			_ = f.Close()
			return nil, nil
		}

		p.clientPulls.Add(1)
		defer p.clientPulls.Add(-1)
		err := p.pull(ctx, man, w, nil)
		if errors.Is(err, artifact.ErrNoSpace) && w.Ref.Size <= maxInMemory {
			return p.pullToMemory(ctx, man, w)
		}
		return nil, err
	})
	return contents, err
}

// pull downloads a blob from the nearest source, verifies it and stores it. The pace function
// throttles a background download, and is nil if a client is waiting.
func (p *Puller) pull(ctx context.Context, man artifact.Manifest, w artifact.Want, pace gate.Pacer) error {
	if err := p.config.Gate.CheckSpaceFor(w.Ref); err != nil {
		return err
	}

	if pace != nil {
		pace = UntilPromoted(w.Background, pace)
	}
	accepted, err := p.download(ctx, man, w, pace, func(from gate.Delivery) error {
		return p.config.Gate.Admit(ctx, man, w.Kind, w.Ref, from)
	})

	// If the fetch succeeded although our callback accepted nothing, a concurrent pull received the
	// blob. Check that the blob was really stored.
	if err == nil && !accepted && p.config.Store.DurableIntact(ctx, w.Ref) != nil {
		err = errNotReturned
	}
	return p.count(err)
}

// pullToMemory returns the verified bytes of a blob without storing them.
func (p *Puller) pullToMemory(ctx context.Context, man artifact.Manifest, w artifact.Want) (b []byte, err error) {
	release, err := p.inMemorySlot.Take(ctx)
	if err != nil {
		return nil, err
	}
	defer release()

	accepted, err := p.download(ctx, man, w, nil, func(from gate.Delivery) (err error) {
		b, err = p.config.Gate.Check(ctx, man, w.Kind, w.Ref, from)
		return err
	})
	if err == nil && !accepted {
		err = errNotReturned
	}
	return b, p.count(err)
}

var errNotReturned = fmt.Errorf("no peer returned this file: %w", artifact.ErrUnavailable)

// fromSources tries the nodes in this zone, then the bucket, then all other nodes. Its error wraps
// only the peers' errors, so that a bucket failure never stops the caller from falling back on the
// upstream.
func (p *Puller) fromSources(ctx context.Context, w artifact.Want, accept acceptFunc) error {
	if p.config.Bucket == nil {
		return p.fromPeers(ctx, w, accept)
	}

	w.Reach = artifact.ZonePeers
	zoneErr := p.fromPeers(ctx, w, accept)
	if isFinal(ctx, zoneErr) {
		return zoneErr
	}

	bucketErr := p.fromBucket(ctx, w, accept)
	if isFinal(ctx, bucketErr) {
		return bucketErr
	}

	w.Reach = artifact.FarPeers
	err := p.fromPeers(ctx, w, accept)
	if isFinal(ctx, err) {
		return err
	}

	// Report "not found" only if the nodes in this zone said so too. If one of them failed, it may
	// have the blob.
	if errors.Is(err, fs.ErrNotExist) {
		err = zoneErr
	}
	return retry.Either(withBucketError(err, bucketErr), zoneErr, bucketErr)
}

func (p *Puller) fromBucket(ctx context.Context, w artifact.Want, accept acceptFunc) error {
	return p.config.Bucket.fetch(ctx, w, func(body io.Reader, source string) error { return accept(body, 0, source) })
}

// fromPeers calls [Peers.Fetch] and checks the blob's size.
func (p *Puller) fromPeers(ctx context.Context, w artifact.Want, accept acceptFunc) error {
	if p.config.Peers == nil {
		return fmt.Errorf("there is no other node: %w", fs.ErrNotExist)
	}

	kept, before := w.Offset, w.Offset()
	var requested int64
	w.Offset = func() int64 {
		requested = kept()
		return requested
	}

	err := p.config.Peers.Fetch(ctx, w, func(body io.Reader, size int64, source string) error {
		switch size {
		case -1, w.Ref.Size:
			return accept(body, 0, source)
		case w.Ref.Size - requested:
			return accept(body, requested, source)
		}
		return fmt.Errorf("from peer %s: it has %d of %d bytes: %w", source, size, w.Ref.Size, artifact.ErrUnavailable)
	})
	if ctx.Err() == nil && isRemoteOutage(err) {
		err = retry.Mark(err)
	}

	key := fmt.Sprint(w.Reach, w.Ref.Digest)
	if kept() > before {
		_ = p.peerFaults.Note(key, nil) // an attempt that brought new bytes is no outage
		return err
	}
	return p.peerFaults.Note(key, err)
}

// isRemoteOutage reports whether a transfer failed because of an outage, not a full local disk.
func isRemoteOutage(err error) bool {
	return errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, artifact.ErrNoSpace)
}

// count records the outcome of a pull in the metrics, and returns err unchanged.
func (p *Puller) count(err error) error {
	if err != nil {
		p.failed.Inc()
	} else {
		p.done.Inc()
	}
	return err
}

// HasSources reports whether there are peers or a bucket to pull from.
func (p *Puller) HasSources() bool { return p.config.Peers != nil || p.config.Bucket != nil }
