package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/bulk"
	"modmirror/replicate/peer"
)

// A bulk pull moves many blobs in one request. Package bulk describes the format.
const (
	bulkPath   = "/v1/blobs"
	bulkRounds = 3 // the maximum number of nodes that are asked for one blob
)

// FetchBulk pulls many blobs, dividing the requests among the nodes in this zone. If they all lack
// a blob, and this node is responsible for pulling it into the zone (see [Route]), FetchBulk asks
// the nearest node in another zone. The take callback receives the indexes into refs that were
// requested, the response body, and the sender's name. If there is no peer to ask, the error
// matches [errors.ErrUnsupported].
func (p *Puller) FetchBulk(ctx context.Context, refs []artifact.Ref,
	take func([]int, io.Reader, string) bulk.Result) error {
	b := &bulkFetch{Puller: p, refs: refs, take: take, sources: p.bulkSources(refs)}
	remaining := make([]int, len(refs))
	for i := range remaining {
		remaining[i] = i
	}

	for round := 0; round < bulkRounds && len(remaining) > 0 && ctx.Err() == nil; round++ {
		remaining = b.round(ctx, remaining, round)
	}
	if !b.hadSource {
		return fmt.Errorf("there is no node from which to request blobs in bulk: %w", errors.ErrUnsupported)
	}
	return context.Cause(ctx)
}

// bulkSources returns, for each of refs, the nodes that may be asked for it, in order.
func (p *Puller) bulkSources(refs []artifact.Ref) [][]peer.Member {
	neighbours := p.raft.Members.Neighbours(p.writable() == nil)
	lead, _ := p.raft.Members.Leader()

	out := make([][]peer.Member, len(refs))
	for i, ref := range refs {
		route := neighbours.Route(ref.Digest)
		// If there is a bucket, prefer it to other zones by leaving those zones out here. Blobs
		// that remain missing are later pulled individually, and an individual pull tries the
		// bucket before other zones.
		if p.FromBucket != nil {
			route.Far = nil
		}
		out[i] = bulkOrder(ref.Digest, route, lead.ID)
	}
	return out
}

// bulkOrder returns the nodes to ask for a blob. Nodes in this zone come first, shuffled by digest
// and with the leader last. Nodes in other zones follow, unless another node is responsible for
// pulling this blob into the zone.
func bulkOrder(d artifact.Digest, r Route, leader string) (order []peer.Member) {
	var last []peer.Member
	near := slices.Concat(r.Siblings, r.Relays[:min(1, len(r.Relays))])
	for _, m := range peer.Owner(d.String(), near) {
		if m.ID == leader {
			last = append(last, m)
		} else {
			order = append(order, m)
		}
	}
	order = append(order, last...)

	if len(r.Relays) == 0 {
		order = append(order, r.Far...)
	}
	return order
}

// bulkFetch holds the state of one FetchBulk call.
type bulkFetch struct {
	*Puller
	refs      []artifact.Ref
	take      func([]int, io.Reader, string) bulk.Result
	sources   [][]peer.Member // for each of refs, the nodes to ask, one per round
	hadSource bool            // true if at least one blob had a peer to request it from

	mu      sync.Mutex
	retries []int // guarded by mu; indexes to retry in the next round
}

// round requests each of the given blobs from its next source, with one request per node. Blobs are
// identified by their index in b.refs. It returns the indexes that should be retried.
func (b *bulkFetch) round(ctx context.Context, indexes []int, round int) []int {
	indexesByNode := map[string][]int{}
	members := map[string]peer.Member{}
	for _, i := range indexes {
		if round < len(b.sources[i]) {
			m := b.sources[i][round]
			indexesByNode[m.ID] = append(indexesByNode[m.ID], i)
			members[m.ID] = m
		}
	}
	b.hadSource = b.hadSource || len(indexesByNode) > 0

	b.retries = nil
	var wg sync.WaitGroup
	for id, part := range indexesByNode {
		wg.Go(func() { b.pullFrom(ctx, members[id], part) })
	}
	wg.Wait()
	return b.retries
}

// pullFrom pulls the blobs with the given indexes from one member, in a single request.
func (b *bulkFetch) pullFrom(ctx context.Context, m peer.Member, indexes []int) {
	far := m.Zone != b.raft.Members.Zone
	background := artifact.NewBackground()
	if far {
		var done func()
		indexes, done = b.beginArrivals(ctx, indexes, background)
		defer done()
	}
	if len(indexes) == 0 {
		return
	}

	refs := make([]artifact.Ref, len(indexes))
	for k, i := range indexes {
		refs[k] = b.refs[i]
	}
	resp, err := b.raft.Link.Do(ctx, peer.Request{
		Node:   m.ID,
		Addr:   m.Address,
		Method: http.MethodPost,
		Path:   bulkPath,
		Body:   bytes.NewReader(bulk.AppendRequest(nil, refs)),
		Bulk:   true,
	})
	if err != nil {
		b.retryLater(indexes)
		b.log.Info("a node did not respond to a bulk pull", "node", m.Name, "err", err)
		return
	}
	defer resp.Body.Close()

	if !isSuccess(resp) {
		_, _, err := ReadAnswer(resp)
		b.retryLater(indexes)
		b.log.Info("a node refused a bulk pull", "node", m.Name, "err", err)
		return
	}

	body := io.Reader(resp.Body)
	if far {
		body = b.WAN.Body(body, background)
	}
	result := b.take(indexes, body, "node "+m.Name)
	b.retryLater(result.Absent)
	if far {
		b.pulled.Add(int64(result.Stored))
	}
}

// retryLater queues the blobs with the given indexes for a retry from their next source.
func (b *bulkFetch) retryLater(indexes []int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retries = append(b.retries, indexes...)
}

// beginArrivals registers an incoming transfer for each of the given blobs, and returns the indexes
// of those that are neither stored nor being transferred.
func (b *bulkFetch) beginArrivals(ctx context.Context, indexes []int,
	background *artifact.Background) (registered []int, done func()) {
	var all []*arrival
	for _, i := range indexes {
		a, isNew := b.arrivals.beginInBatch(ctx, b.refs[i].Digest, background)
		if !isNew {
			continue
		}
		if b.store.Has(b.refs[i]) { // a client's pull has stored it during an earlier round
			a.end()
			continue
		}

		all = append(all, a)
		registered = append(registered, i)
	}

	return registered, func() {
		for _, a := range all {
			a.end()
		}
	}
}

// sendBulk handles the requests that [Puller.FetchBulk] sends.
func (s *server) sendBulk(w http.ResponseWriter, r *http.Request) {
	const maxBody = 1 << 20
	b, err := ReadBody(r, maxBody)
	if err != nil {
		SendError(w, err)
		return
	}
	refs, err := bulk.ParseRequest(b)
	if err != nil {
		SendError(w, err)
		return
	}

	w.Header().Set("Content-Type", "application/octet-stream")
	out := &trackedWriter{w: w}
	err = s.mirror.GiveBulk(r.Context(), refs, out)
	if err == nil {
		return
	}
	if !out.begun {
		SendError(w, err)
		return
	}

	// Part of the response has already been sent. Abort it, so that the peer does not mistake it
	// for a complete response.
	s.puller.log.Info("a bulk transfer to a node was interrupted", "node", peer.From(r).Name, "err", err)
	panic(http.ErrAbortHandler)
}

// trackedWriter records whether the response has begun.
type trackedWriter struct {
	w     io.Writer
	begun bool
}

func (b *trackedWriter) Write(p []byte) (int, error) {
	b.begun = true
	return b.w.Write(p)
}
