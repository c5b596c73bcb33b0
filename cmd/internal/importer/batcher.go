package importer

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/fairshare"
)

// maxSending is the number of batches in flight per route. With two, the node can verify one while
// it commits the other.
const maxSending = 2

// batcher joins concurrent requests for one route. A request waits only while another batch is
// under way, so batches grow when the node is slower than the source.
type batcher struct {
	send    func(ctx context.Context, body []byte) ([]byte, error)
	unknown atomic.Bool // the node does not have the route

	mu      sync.Mutex // guards the fields below
	queue   []*batch   // not sent yet; all but the last are full
	sending int
}

// batch is a group of requests that travel together.
type batch struct {
	ctx   context.Context // the context of the first request
	parts []io.Reader     // a query and a body for each request
	size  int64

	done    chan struct{} // closed when replies is set
	replies []reply       // nil if the batch as a whole has failed
}

// ask sends a request in a batch. It frees the job slot of ctx, so that another version can begin.
//
// If ok is false, the caller must send the request alone. That is also the case after a temporary
// fault, because only single requests are retried.
func (b *batcher) ask(ctx context.Context, r request) (_ reply, ok bool) {
	if b.unknown.Load() {
		return reply{}, false
	}

	in, i := b.add(ctx, r)
	fairshare.Held(ctx).Leave()
	<-in.done

	if in.replies == nil {
		return reply{}, false
	}
	return in.replies[i], !client.IsTemporary(in.replies[i].err())
}

// add queues r, and returns its batch and its index there.
func (b *batcher) add(ctx context.Context, r request) (*batch, int) {
	line := r.query.Encode() + "\n"
	part, size := io.Reader(strings.NewReader(line)), int64(len(line))+r.size
	if r.body != nil {
		part = io.MultiReader(part, r.body())
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	if len(b.queue) == 0 || !b.queue[len(b.queue)-1].fits(size) {
		b.queue = append(b.queue, &batch{ctx: ctx, done: make(chan struct{})})
	}
	last := b.queue[len(b.queue)-1]
	last.parts = append(last.parts, part)
	last.size += size

	b.dispatch()
	return last, len(last.parts) - 1
}

func (in *batch) fits(size int64) bool {
	return len(in.parts) < maxBatch && in.size+size <= maxBatchBytes
}

// dispatch starts the next batch if it is full, or if none is under way. The caller holds b.mu.
func (b *batcher) dispatch() {
	if len(b.queue) == 0 || b.sending == maxSending {
		return
	}
	next := b.queue[0]
	stillFilling := len(b.queue) == 1 && next.fits(0)
	if b.sending > 0 && stillFilling {
		return
	}

	b.queue = slices.Delete(b.queue, 0, 1)
	b.sending++
	go func() {
		defer close(next.done)
		next.replies = b.exchange(next)

		b.mu.Lock()
		defer b.mu.Unlock()
		b.sending--
		b.dispatch()
	}()
}

// exchange sends a batch, and returns its replies. After an error it returns nil: the requests are
// then sent alone, and report their own errors.
func (b *batcher) exchange(in *batch) (replies []reply) {
	body := make([]byte, in.size)
	if _, err := io.ReadFull(io.MultiReader(in.parts...), body); err != nil {
		return nil
	}

	answer, err := b.send(in.ctx, body)
	if errors.Is(err, errOldNode) {
		b.unknown.Store(true)
	}
	if err != nil || json.Unmarshal(answer, &replies) != nil || len(replies) != len(in.parts) {
		return nil
	}
	return replies
}
