package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/bulk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/gate"
)

const (
	refillClient = "refill"         // all background pulls are scheduled as this one client
	refillYield  = time.Second      // how long each read may yield to pulls for clients
	refillBudget = 10 * time.Minute // how long a background pull may go without progress
)

// RefillContext returns the context for a background pull.
func RefillContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return stall.WithBudget(fairshare.For(ctx, refillClient), refillBudget)
}

// Refill pulls a published blob in the background, at a lower priority than pulls for clients. ctx
// must come from RefillContext.
func (p *Puller) Refill(ctx context.Context, man artifact.Manifest, k artifact.Kind) error {
	w := artifact.Want{Module: man.Module, Kind: k, Ref: man.Ref(k), Background: artifact.NewBackground()}
	return p.pull(ctx, man, w, p.paceRefill)
}

// PullZip pulls a zip that a background task must read. Only a [Slowed] body delays it.
func (p *Puller) PullZip(ctx context.Context, man artifact.Manifest, background *artifact.Background) error {
	ctx, cancel := RefillContext(ctx)
	defer cancel()

	w := artifact.Want{Module: man.Module, Kind: artifact.Zip, Ref: man.Zip, Background: background}
	return p.pull(ctx, man, w, nil)
}

func (p *Puller) paceRefill(ctx context.Context, n int) error {
	fault.Point(fault.PullRead)
	return p.paceBackground(ctx, n)
}

// paceBackground pauses a background pull for up to refillYield while any pull that a client is
// waiting for is in progress. It then waits until the rate limit allows n more bytes.
func (p *Puller) paceBackground(ctx context.Context, n int) error {
	err := task.GiveWay(ctx, func() bool { return p.clientPulls.Load() > 0 }, refillYield, refillYield/20)
	if err != nil || p.limit == nil {
		return err
	}
	return p.limit(ctx, n)
}

// BulkPeers are [Peers] that can send many blobs in one response, which fills a new node much
// faster than a request per blob.
type BulkPeers interface {
	// FetchBulk divides refs among the peers. If a peer lacks a blob, FetchBulk asks another peer.
	// It calls take with each response (see [bulk.ReadResponse]), which may be [Slowed], and with
	// the indexes of the refs requested from that peer. The calls may be concurrent, and FetchBulk
	// waits for all of them. If no peer supports bulk requests, the error matches
	// [errors.ErrUnsupported].
	FetchBulk(ctx context.Context, refs []artifact.Ref,
		take func(asked []int, answer io.Reader, source string) bulk.Result) error
}

// RefillZips pulls many zips from [BulkPeers], and returns one error per manifest, nil if the zip
// was stored. Each zip is verified in the same way as by [Puller.Refill].
func (p *Puller) RefillZips(ctx context.Context, mans []artifact.Manifest) []error {
	// A bulk response cannot continue a zip, so leave those that have begun to an individual pull.
	var fresh []artifact.Manifest
	var indexes []int
	for i, man := range mans {
		p.config.Gate.TakeOver(ctx, man)
		if p.config.Gate.Kept(man.Zip) == 0 {
			fresh, indexes = append(fresh, man), append(indexes, i)
		}
	}

	errs := slices.Repeat([]error{errNotSent}, len(mans))
	for n, err := range p.pullBulk(ctx, fresh) {
		errs[indexes[n]] = err
	}
	return errs
}

func (p *Puller) pullBulk(ctx context.Context, mans []artifact.Manifest) []error {
	b := &bulkPull{Puller: p, manifests: mans, results: map[int]error{}}
	refs := make([]artifact.Ref, len(mans))
	var size int64
	for i, man := range mans {
		refs[i] = man.Zip
		size += man.Zip.Size
	}

	err := p.config.Gate.CheckSpace(size)
	if err == nil {
		ctx, cancel := RefillContext(ctx)
		defer cancel()
		take := func(asked []int, answer io.Reader, source string) bulk.Result {
			return b.readResponse(ctx, asked, answer, source)
		}
		err = p.config.Peers.(BulkPeers).FetchBulk(ctx, refs, take)
	}

	errs := slices.Repeat([]error{cmp.Or(err, errNotSent)}, len(mans))
	for i, err := range b.results {
		errs[i] = err
	}
	return errs
}

var errNotSent = fmt.Errorf("no peer sent it: %w", artifact.ErrUnavailable)

// bulkPull holds the state of one call to RefillZips.
type bulkPull struct {
	*Puller
	manifests []artifact.Manifest

	mu sync.Mutex
	// results maps an index in manifests to the outcome for that zip. It is guarded by mu.
	results map[int]error
}

func (b *bulkPull) finish(i int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.results[i] = err
}

// readResponse verifies the zips in one peer's response, and makes them durable. asked holds the
// indexes in b.manifests of the zips that were requested from that peer.
func (b *bulkPull) readResponse(ctx context.Context, asked []int, answer io.Reader,
	source string) (result bulk.Result) {
	log := b.config.Log
	refs := make([]artifact.Ref, len(asked))
	var size int64
	for i, n := range asked {
		refs[i] = b.manifests[n].Zip
		size += refs[i].Size
	}

	// Individual pulls can choose the fastest source, and do not make a client wait for a whole batch.
	watched := stall.NewReader(ctx, leaveIfSlow(answer, func(int64) bool { return true }), size, gate.TransferStall)
	defer watched.Close()

	batch := b.config.Gate.NewBatch(source)
	var added []int // for each blob in the batch, its index in b.manifests
	paced := gate.Paced(ctx, watched, withBodyPacer(b.paceRefill, answer))
	err := bulk.ReadResponse(paced, refs, func(i int, body io.Reader, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			result.Absent = append(result.Absent, asked[i])
		}
		if err != nil {
			err = fmt.Errorf("from peer %s: %w", source, err)
		} else {
			err = batch.Add(ctx, b.manifests[asked[i]], artifact.Zip, body)
		}
		if err == nil {
			added = append(added, asked[i])
			return nil
		}

		b.finish(asked[i], err)
		if ctx.Err() != nil || b.config.Store.Err() != nil || errors.Is(err, artifact.ErrNoSpace) {
			// The remaining zips would fail too, so stop reading the response.
			return err
		}
		return nil
	})
	if errors.Is(err, artifact.ErrMalformed) {
		log.Error("invalid response from a node to a bulk pull", "source", source, "err", err)
		b.config.Events.Failures.WithLabelValues(gate.FailPeer).Inc()
	}

	b.config.Step("received")
	// The zips count as stored only once Commit has made them durable.
	for i, err := range batch.Commit() {
		if b.count(err) == nil {
			result.Stored++
		}
		b.finish(added[i], err)
	}

	log.Debug("blobs pulled in bulk", "source", source, "blobs", result.Stored)
	if err != nil {
		log.Info("a bulk pull was interrupted; retrying the rest",
			"source", source, "blobs", len(refs), "came", result.Stored, "err", err)
	}
	return result
}
