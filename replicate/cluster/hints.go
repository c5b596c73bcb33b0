package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/peer"
)

const (
	maxHints     = 256 // hints that wait to be sent, and hints in one request
	maxHintBytes = 1 << 20
	maxHintSends = 128 // requests in flight, to all peers together
	hintPause    = 5 * time.Millisecond
	hintTimeout  = 2 * time.Second
)

// Hints tells peers what a client has requested, so that they can prefetch for a client whose
// requests a load balancer spreads over the nodes. A lost hint only costs time, so nothing is
// retried.
type Hints struct {
	members *Members
	link    *peer.Link
	queue   chan artifact.Hint
}

// NewHints returns a Hints. The caller must run it.
func (c *Cluster) NewHints() *Hints {
	return &Hints{members: c.config.Members, link: c.config.Link, queue: make(chan artifact.Hint, maxHints)}
}

// Send queues a hint for all reachable peers. It does not block.
func (h *Hints) Send(hint artifact.Hint) {
	select {
	case h.queue <- hint:
	default:
	}
}

// Handle makes this node call receive for each hint from a peer.
func (h *Hints) Handle(receive func(artifact.Hint)) {
	h.link.Handle("POST /v1/hints", Answering(func(r *http.Request) ([]byte, error) {
		var batch []artifact.Hint
		if err := ReadJSON(r, maxHintBytes, &batch); err != nil {
			return nil, err
		}

		for _, hint := range batch[:min(len(batch), maxHints)] {
			receive(hint)
		}
		return []byte{}, nil
	}))
}

// Run sends the queued hints in batches, until ctx is done.
func (h *Hints) Run(ctx context.Context) {
	var sending sync.WaitGroup
	defer sending.Wait()
	slots := make(task.Semaphore, maxHintSends)

	for batch := h.nextBatch(ctx); batch != nil; batch = h.nextBatch(ctx) {
		body, _ := json.Marshal(batch) // it has only strings
		for _, m := range h.members.Others() {
			if _, entry, ok := h.members.LastStatus(m.ID); ok && entry.Healthy && slots.TryAcquire() {
				sending.Go(func() {
					defer slots.Release()
					h.post(ctx, m, body)
				})
			}
		}
		task.Sleep(ctx, hintPause)
	}
}

// nextBatch waits for hints. It returns nil when ctx is done.
func (h *Hints) nextBatch(ctx context.Context) []artifact.Hint {
	select {
	case <-ctx.Done():
		return nil
	case first := <-h.queue:
		batch := []artifact.Hint{first}
		for len(h.queue) > 0 && len(batch) < maxHints {
			batch = append(batch, <-h.queue)
		}
		return batch
	}
}

func (h *Hints) post(ctx context.Context, m peer.Member, body []byte) {
	ctx, cancel := context.WithTimeout(ctx, hintTimeout)
	defer cancel()

	resp, err := do(ctx, h.link, m, peer.Request{Method: http.MethodPost, Path: "/v1/hints", Body: bytes.NewReader(body)})
	if err == nil {
		_, _, _ = ReadAnswer(resp) // frees the connection
	}
}
