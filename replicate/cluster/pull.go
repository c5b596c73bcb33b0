package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/replicate/peer"
)

// This file downloads published blobs from other nodes when they are missing here. Traffic between
// zones is expensive, so each blob should enter a zone only once. A pull tries, in order:
//   - Siblings, the other nodes in this zone, which may already have the blob.
//   - The relay, the node in this zone that is responsible for fetching this blob from other zones.
//     The pull asks it to do so, and then downloads the blob from it.
//   - Far nodes, those in other zones. A pull gets here if this node is itself the relay, or if the
//     relays have failed.
//
// A transfer into the zone that is in progress is called an arrival, and other pulls of the same
// blob wait for it. Background pulls from other zones are rate limited. A pull becomes urgent, and
// exempt from the limit, when a client starts waiting for the blob.

// Puller pulls published blobs from peers along a [Route].
type Puller struct {
	raft     *RaftLog
	store    Store
	writable func() error // returns an error if this node cannot accept blobs
	WAN      *WANLimit
	log      *slog.Logger

	// FromBucket opens a blob in this node's bucket. It is nil if there is no bucket, and must be
	// set before the first pull.
	FromBucket func(ctx context.Context, ref artifact.Ref) (io.ReadSeekCloser, error)

	arrivals arrivals
	pulled   atomic.Int64 // number of blobs pulled from other zones
	spread   atomic.Int64 // blobs that peers in other zones sent here before publishing them
}

// Store gives access to the blobs on this node's disk. A *store.Store implements it.
type Store interface {
	// Has reports whether a blob with the given digest and size exists.
	Has(ref artifact.Ref) bool
	// Durable returns nil if a blob would survive a crash.
	Durable(ref artifact.Ref) error
	// DurableIntact is like Durable, but also verifies the blob's digest.
	DurableIntact(ctx context.Context, ref artifact.Ref) error
}

func (p *Puller) hasIntact(ctx context.Context, ref artifact.Ref) bool {
	return p.store.DurableIntact(ctx, ref) == nil
}

// FromOtherZones returns how many blobs this node has received from other zones since it started.
// pulled counts the blobs that it downloaded, and spread counts those that peers uploaded to it.
func (p *Puller) FromOtherZones() (pulled, spread int64) { return p.pulled.Load(), p.spread.Load() }

// Arriving returns the number of blobs that are being pulled from other zones or uploaded by peers.
func (p *Puller) Arriving() int { return p.arrivals.count() }

// Fetch pulls a blob from a peer and passes the body to the accept callback. If the peer or the
// callback fails, it tries the next peer. If a concurrent transfer stores the blob in the meantime,
// Fetch succeeds without calling the callback.
func (p *Puller) Fetch(ctx context.Context, w artifact.Want,
	accept func(body io.Reader, size int64, source string) error) error {
	state := &pull{Puller: p, want: w, accept: accept, allNotFound: true}
	acceptsBlobs := p.writable() == nil
	route := p.raft.Members.Neighbours(acceptsBlobs).Route(w.Ref.Digest)
	return state.run(ctx, route)
}

// pull holds the state of one Fetch call.
type pull struct {
	*Puller
	want        artifact.Want
	accept      func(body io.Reader, size int64, source string) error
	allNotFound bool // true as long as every peer asked has responded with "not found"
	errs        []error
}

// A pullStep tries one group of peers. If done is false, the pull continues with the next group.
// Otherwise the pull is over, and has succeeded if err is nil.
type pullStep func(context.Context, Route) (done bool, err error)

// run tries the groups of peers that the caller's [artifact.Want] allows, in order.
func (p *pull) run(ctx context.Context, r Route) error {
	steps := []pullStep{p.fromSiblings, p.fromRelays, p.fromOtherZones}
	switch p.want.Reach {
	case artifact.ZonePeers:
		// The caller allows only copies that are already in this zone, so do not ask a relay to
		// fetch the blob from another zone. The first relay may already have a copy, though, and
		// r.Siblings excludes that node, so add it.
		if len(r.Relays) > 0 && !p.want.Relayed {
			r.Siblings = append(r.Siblings, r.Relays[0])
		}
		steps = []pullStep{p.fromSiblings}
	case artifact.FarPeers:
		steps = []pullStep{p.fromRelays, p.fromOtherZones}
	}
	if p.want.From != nil {
		steps = []pullStep{p.fromSelected}
	}

	for _, step := range steps {
		done, err := step(ctx, r)
		switch {
		case done && err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case done:
			return p.finalError()
		}
	}
	return p.finalError()
}

// finalError builds the error to return when no peer could provide the blob.
func (p *pull) finalError() error {
	if p.allNotFound {
		return fmt.Errorf("no other node has %v: %w", p.want.Ref, fs.ErrNotExist)
	}
	err := errors.Join(p.errs...)
	// Some peers lack the blob, but one that failed for another reason may have it. Format with %v,
	// so that the result does not match fs.ErrNotExist.
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("fetch %v from other nodes: %v: %w", p.want.Ref, err, artifact.ErrUnavailable)
	}
	return fmt.Errorf("fetch %v from other nodes: %w", p.want.Ref, err)
}

// recordError records the error of one peer.
func (p *pull) recordError(err error) {
	p.allNotFound = p.allNotFound && errors.Is(err, fs.ErrNotExist)
	p.errs = append(p.errs, err)
}

// fromSelected continues the blob at the peers that the caller has chosen.
func (p *pull) fromSelected(ctx context.Context, _ Route) (done bool, err error) {
	isSkipped := func(m peer.Member) bool { return !p.want.From(sourceName(m)) }
	return p.fromEach(ctx, slices.DeleteFunc(slices.Clone(p.raft.Members.Nearest()), isSkipped))
}

func sourceName(m peer.Member) string { return "node " + m.Name }

// fromSiblings tries the other nodes in this zone. If one of them is still receiving the blob, it
// waits for that transfer to finish.
func (p *pull) fromSiblings(ctx context.Context, r Route) (done bool, err error) {
	siblings := r.Siblings
	if p.want.Relayed && len(r.Relays) > 0 {
		// A peer has chosen this node to fetch the blob into the zone, but this node would have
		// chosen r.Relays[0]. That node may already have the blob, so try it first.
		siblings = append([]peer.Member{r.Relays[0]}, siblings...)
	}

	for _, m := range siblings {
		arriving, err := p.fromPeer(ctx, m)
		if err != nil && arriving {
			got, waitErr := p.awaitOrBypass(ctx, m, waitOnly, r)
			if got {
				return true, nil
			}
			if waitErr == nil {
				_, err = p.fromPeer(ctx, m)
			}
		}
		if err == nil || ctx.Err() != nil {
			return true, err
		}
		p.recordError(err)
	}
	return false, nil
}

// fromRelays asks another node in this zone to download the blob from a remote zone, and then pulls
// it from that node.
func (p *pull) fromRelays(ctx context.Context, r Route) (done bool, err error) {
	// If this node is itself downloading the blob on behalf of a peer, it must not pass the job on.
	if p.want.Relayed {
		return false, nil
	}

	for _, m := range r.Relays {
		got, err := p.awaitOrBypass(ctx, m, pullIntoZone, r)
		if got || errors.Is(err, fs.ErrNotExist) && p.allNotFound {
			return true, err
		}
		if err != nil {
			p.recordError(err)
			p.log.Info("the relay of this zone did not deliver a blob; trying the next",
				"node", m.Name, "digest", p.want.Ref.Digest, "err", err)
			continue
		}

		_, err = p.fromPeer(ctx, m)
		if err == nil || ctx.Err() != nil {
			return true, err
		}
		p.recordError(err)
	}
	return false, nil
}

// maxTransferWaits is how many times a pull waits for a concurrent transfer of the same blob before
// it starts its own regardless.
const maxTransferWaits = 4

// fromOtherZones pulls the blob from another zone, or waits for a transfer that is already in
// progress.
func (p *pull) fromOtherZones(ctx context.Context, r Route) (done bool, err error) {
	if len(r.Far) == 0 {
		return false, nil
	}

	for range maxTransferWaits {
		a, isNew := p.arrivals.begin(ctx, p.want.Ref.Digest, p.want.Background)
		if isNew {
			defer func() { p.endArrival(ctx, a, done) }()
			if p.hasIntact(ctx, p.want.Ref) { // another transfer has stored the blob in the meantime
				return true, nil
			}
			return p.fromEach(ctx, r.Far)
		}
		if err := p.awaitTransfer(ctx, a); err != nil {
			return true, err
		}
	}
	return p.fromEach(ctx, r.Far)
}

// endArrival releases the pulls that wait for this one. If the caller will continue the blob at some
// source, they must wait for that too, or the blob would enter the zone twice.
func (p *pull) endArrival(ctx context.Context, a *arrival, done bool) {
	if done || p.offset() == 0 {
		a.end()
		return
	}
	context.AfterFunc(ctx, a.end)
}

func (p *pull) offset() int64 {
	if p.want.Offset == nil {
		return 0
	}
	return p.want.Offset()
}

// awaitTransfer waits for a concurrent transfer of the same blob. If a client starts waiting for
// the blob in the meantime, it promotes that transfer.
func (p *pull) awaitTransfer(ctx context.Context, a *arrival) error {
	defer stall.Follow(ctx, a.ctx)()

	promoted := p.want.Background.Promoted()
	for {
		select {
		case <-a.done:
			return nil
		case <-promoted:
			p.promote(a)
			promoted = nil // the channel stays closed, so stop selecting on it
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// promote exempts an arriving blob from the rate limit, because a client waits for it. That must not
// exempt the other blobs of a batch. So the batch gives up the blob's arrival, and the waiting pull
// requests a copy of its own.
func (p *Puller) promote(a *arrival) {
	if a.inBatch && p.WAN.isActive() {
		a.end()
		return
	}
	a.background.Promote()
}

func (p *pull) fromEach(ctx context.Context, from []peer.Member) (done bool, err error) {
	for _, m := range from {
		_, err := p.fromPeer(ctx, m)
		if err == nil || ctx.Err() != nil {
			return true, err
		}
		p.recordError(err)
	}
	return false, nil
}

// arrivingHeader is set by a node that lacks the requested blob, but is receiving it.
const arrivingHeader = "Modmirror-Arriving"

// fromPeer pulls the blob from one peer. On failure, the boolean result reports whether the peer is
// itself still receiving the blob.
func (p *pull) fromPeer(ctx context.Context, m peer.Member) (arriving bool, err error) {
	q := peer.Request{Path: BlobPath(p.want.Ref), Bulk: true}
	if offset := p.offset(); offset > 0 {
		q.Header = http.Header{"Range": {fmt.Sprintf("bytes=%d-", offset)}}
	}

	resp, err := do(ctx, p.raft.Link, m, q)
	if err != nil {
		return false, fmt.Errorf("node %s: %w", m.Name, err)
	}
	defer resp.Body.Close()
	if !isSuccess(resp) && resp.StatusCode != http.StatusPartialContent {
		_, _, err := ReadAnswer(resp)
		return resp.Header.Get(arrivingHeader) != "", fmt.Errorf("node %s: %w", m.Name, err)
	}

	far := m.Zone != p.raft.Members.Zone
	body := io.Reader(resp.Body)
	if far {
		body = p.WAN.Body(body, p.want.Background)
	}
	err = p.accept(body, resp.ContentLength, sourceName(m))
	if err == nil && far {
		p.pulled.Add(1)
	}
	return false, err
}
