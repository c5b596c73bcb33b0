package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"sync/atomic"

	"modmirror/mirror/artifact"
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

func (f *Puller) holds(ctx context.Context, ref artifact.Ref) bool {
	return f.store.DurableIntact(ctx, ref) == nil
}

// FromOtherZones returns how many blobs this node has received from other zones since its boot.
func (f *Puller) FromOtherZones() (pulled, spread int64) { return f.pulled.Load(), f.spread.Load() }

// Arriving returns the number of blobs that are being pulled from other zones or uploaded by peers.
func (f *Puller) Arriving() int { return f.arrivals.count() }

// Fetch pulls a blob from a peer and passes the body to the accept callback. If the peer or the
// callback fails, it tries the next peer. If a concurrent transfer stores the blob in the meantime,
// Fetch succeeds without calling the callback.
func (f *Puller) Fetch(ctx context.Context, w artifact.Want,
	accept func(body io.Reader, size int64, source string) error) error {
	g := &pull{Puller: f, want: w, accept: accept, lacking: true}
	return g.run(ctx, f.raft.Members.Neighbours(f.writable() == nil).Route(w.Ref.Digest))
}

// pull holds the state of one Fetch call.
type pull struct {
	*Puller
	want    artifact.Want
	accept  func(body io.Reader, size int64, source string) error
	lacking bool // true as long as every peer asked has responded with "not found"
	errs    []error
}

func (f *pull) run(ctx context.Context, r Route) error {
	steps := []func(context.Context, Route) (bool, error){f.fromSiblings, f.fromRelays, f.fromFar}
	switch f.want.Reach {
	case artifact.ZonePeers:
		// Only peers in this zone may be asked, and none is told to download the blob from another
		// zone. The node that would normally do that, r.Relays[0], is missing from r.Siblings. Add
		// it, since it may already have the blob.
		if len(r.Relays) > 0 && !f.want.Relayed {
			r.Siblings = append(r.Siblings, r.Relays[0])
		}
		steps = steps[:1]
	case artifact.FarPeers:
		steps = steps[1:]
	}

	for _, step := range steps {
		done, err := step(ctx, r)
		switch {
		case done && err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case done:
			return f.failed()
		}
	}
	return f.failed()
}

// failed builds the error to return when no peer could provide the blob.
func (f *pull) failed() error {
	if f.lacking {
		return fmt.Errorf("no other node has %v: %w", f.want.Ref, fs.ErrNotExist)
	}
	err := errors.Join(f.errs...)
	// Some peers lack the blob, but one that failed for another reason may have it. Format with %v,
	// so that the result does not match fs.ErrNotExist.
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("fetch %v from other nodes: %v: %w", f.want.Ref, err, artifact.ErrUnavailable)
	}
	return fmt.Errorf("fetch %v from other nodes: %w", f.want.Ref, err)
}

// recordError records the error of one peer.
func (f *pull) recordError(err error) {
	f.lacking = f.lacking && errors.Is(err, fs.ErrNotExist)
	f.errs = append(f.errs, err)
}

// fromSiblings tries the other nodes in this zone. If one of them is still receiving the blob, it
// waits for that transfer to finish.
func (f *pull) fromSiblings(ctx context.Context, r Route) (done bool, err error) {
	siblings := r.Siblings
	if f.want.Relayed && len(r.Relays) > 0 {
		// A peer has asked this node to download the blob from another zone, but this node would
		// have given that job to a different node. That node may already have the blob, so try it
		// first.
		siblings = append([]peer.Member{r.Relays[0]}, siblings...)
	}

	for _, m := range siblings {
		arriving, err := f.fromPeer(ctx, m)
		if err != nil && arriving && f.await(ctx, m, false) == nil {
			_, err = f.fromPeer(ctx, m)
		}
		if err == nil || ctx.Err() != nil {
			return true, err
		}
		f.recordError(err)
	}
	return false, nil
}

// fromRelays asks another node in this zone to download the blob from a remote zone, and then pulls
// it from that node.
func (f *pull) fromRelays(ctx context.Context, r Route) (done bool, err error) {
	if f.want.Relayed {
		return false, nil
	}

	for _, m := range r.Relays {
		err := f.await(ctx, m, true)
		if errors.Is(err, fs.ErrNotExist) && f.lacking {
			return true, err
		}
		if err != nil {
			f.recordError(err)
			f.log.Info("the relay of this zone did not deliver a blob; trying the next",
				"node", m.Name, "digest", f.want.Ref.Digest, "err", err)
			continue
		}

		_, err = f.fromPeer(ctx, m)
		if err == nil || ctx.Err() != nil {
			return true, err
		}
		f.recordError(err)
	}
	return false, nil
}

// joinTries is how many times a pull waits for a concurrent transfer of the same blob before it
// starts its own regardless.
const joinTries = 4

// fromFar pulls the blob from another zone, or waits for a transfer that is already in progress.
func (f *pull) fromFar(ctx context.Context, r Route) (done bool, err error) {
	if len(r.Far) == 0 {
		return false, nil
	}

	for range joinTries {
		a, mine := f.arrivals.begin(f.want.Ref.Digest, f.want.Background)
		if mine {
			defer a.end()
			if f.holds(ctx, f.want.Ref) { // another transfer has stored the blob in the meantime
				return true, nil
			}
			return f.fromEach(ctx, r.Far)
		}
		if err := f.join(ctx, a); err != nil {
			return true, err
		}
	}
	return f.fromEach(ctx, r.Far)
}

// join waits for a concurrent transfer of the same blob. If a client starts waiting for the blob in
// the meantime, join lifts the rate limit on that transfer.
func (f *pull) join(ctx context.Context, a *arrival) error {
	hurried := f.want.Background.Promoted()
	for {
		select {
		case <-a.done:
			return nil
		case <-hurried:
			a.background.Promote()
			hurried = nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (f *pull) fromEach(ctx context.Context, from []peer.Member) (done bool, err error) {
	for _, m := range from {
		_, err := f.fromPeer(ctx, m)
		if err == nil || ctx.Err() != nil {
			return true, err
		}
		f.recordError(err)
	}
	return false, nil
}

// arrivingHeader is set by a node that lacks the requested blob, but is receiving it.
const arrivingHeader = "Modmirror-Arriving"

// fromPeer pulls the blob from one peer. On failure, the boolean result reports whether the peer is
// itself still receiving the blob.
func (f *pull) fromPeer(ctx context.Context, m peer.Member) (arriving bool, err error) {
	resp, err := do(ctx, f.raft.Link, m, peer.Request{Path: BlobPath(f.want.Ref), Bulk: true})
	if err != nil {
		return false, fmt.Errorf("node %s: %w", m.Name, err)
	}
	defer resp.Body.Close()
	if !isSuccess(resp) {
		_, _, err := ReadAnswer(resp)
		return resp.Header.Get(arrivingHeader) != "", fmt.Errorf("node %s: %w", m.Name, err)
	}

	far := m.Zone != f.raft.Members.Zone
	body := io.Reader(resp.Body)
	if far {
		body = &wanBody{body, f.WAN, f.want.Background}
	}
	err = f.accept(body, resp.ContentLength, "node "+m.Name)
	if err == nil && far {
		f.pulled.Add(1)
	}
	return false, err
}

// BlobPath returns the URL path of a blob on the internal port.
func BlobPath(ref artifact.Ref) string {
	return fmt.Sprintf("/v1/blob/%s?size=%d", ref.Digest, ref.Size)
}

// BlobPathOrBucket is like BlobPath, but tells the node to fall back to its bucket if the blob is
// not on its disk. Backups use it.
func BlobPathOrBucket(ref artifact.Ref) string { return BlobPath(ref) + "&bucket=1" }

// wanBody rate limits the download of a blob from another zone. It implements transfer.Slowed.
type wanBody struct {
	io.Reader
	limit *WANLimit
	// background signals when a client starts waiting for the blob, which lifts the rate limit. It
	// is nil if a client or a commit was waiting from the start.
	background *artifact.Background
}

// Background returns the handle for lifting this transfer's rate limit when a client starts waiting
// for the blob.
func (b *wanBody) Background() *artifact.Background { return b.background }

// Pace counts n bytes that were read, and blocks until more may be read.
func (b *wanBody) Pace(ctx context.Context, n int) error {
	select {
	case <-b.background.Promoted():
		b.limit.Note(n)
		return nil
	default:
	}
	return b.background.Throttle(ctx, func(ctx context.Context) error { return b.limit.Wait(ctx, n) })
}

// wanCounter charges a blob that a peer in another zone is uploading against the WAN limit. It
// never throttles the upload, because a commit is waiting for it.
type wanCounter struct {
	io.Reader
	limit *WANLimit
}

func (c *wanCounter) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.limit.Note(n)
	return n, err
}
