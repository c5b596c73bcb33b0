package upkeep

import (
	"container/heap"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// missingBlob is a blob that the puller must fetch. Only the puller's main loop may modify it.
type missingBlob struct {
	seq          int64 // sequence number of the change that refers to the blob
	module       module.Version
	kind         artifact.Kind
	ref          artifact.Ref
	since        time.Time     // when the blob was found to be missing
	nextAttempt  time.Time     // earliest time of the next attempt
	backoff      time.Duration // the current retry delay; 0 until a retry has been delayed
	bulkAttempts int           // number of attempts to pull the blob in a batch
	lost         bool          // the blob was stored here before, so this is a repair
	// done is true once the blob no longer needs pulling. Its entry is removed from the bySeq
	// heap when it reaches the top.
	done   bool
	forged bool // the blob does not match its checksum record; see gate.IsForged
}

func newMissingBlob(seq int64, mv module.Version, k artifact.Kind, ref artifact.Ref) *missingBlob {
	return &missingBlob{
		seq:    seq,
		module: mv,
		kind:   k,
		ref:    ref,
		since:  time.Now(),
	}
}

// missingQueue is the queue of missing blobs. It uses two heaps, because it can hold about 65,000
// blobs, and searching them after every pull would saturate a CPU core.
type missingQueue struct {
	bySeq  seqHeap                         // all blobs, in catalog order
	byTime timeHeap                        // the blobs not being pulled, ordered by their next attempt
	byRef  map[artifact.Ref][]*missingBlob // entries by blob; several versions can share a go.mod
	bytes  int64
	count  int
}

func (q *missingQueue) add(b *missingBlob) {
	if q.byRef == nil {
		q.byRef = map[artifact.Ref][]*missingBlob{}
	}
	q.byRef[b.ref] = append(q.byRef[b.ref], b)
	q.count++
	q.bytes += b.ref.Size
	heap.Push(&q.bySeq, b)
	heap.Push(&q.byTime, b)
}

// first returns the blob with the lowest seq, or nil if the queue is empty. Along the way, it pops
// finished blobs off bySeq.
func (q *missingQueue) first() *missingBlob {
	for q.bySeq.Len() > 0 {
		if b := q.bySeq.blobHeap[0]; !b.done {
			return b
		}
		heap.Pop(&q.bySeq)
	}
	return nil
}

// nextDue returns the time of the next attempt, or false if no blob is waiting.
func (q *missingQueue) nextDue() (at time.Time, ok bool) {
	if q.byTime.Len() == 0 {
		return at, false
	}
	return q.byTime.blobHeap[0].nextAttempt, true
}

// take removes and returns the next blob to pull, or nil if none is due. The caller must later pass
// the blob to putBack or done.
func (q *missingQueue) take(now time.Time) *missingBlob {
	if at, ok := q.nextDue(); !ok || now.Before(at) {
		return nil
	}
	return heap.Pop(&q.byTime).(*missingBlob)
}

// putBack returns a taken blob to the queue.
func (q *missingQueue) putBack(b *missingBlob) { heap.Push(&q.byTime, b) }

// done permanently removes a blob that was returned by [missingQueue.take].
func (q *missingQueue) done(b *missingBlob) {
	b.done = true
	q.count--
	q.bytes -= b.ref.Size
	q.byRef[b.ref] = slices.DeleteFunc(q.byRef[b.ref], func(o *missingBlob) bool { return o == b })
	if len(q.byRef[b.ref]) == 0 {
		delete(q.byRef, b.ref)
	}
}

// blobHeap implements heap.Interface, except for Less.
type blobHeap []*missingBlob

func (h blobHeap) Len() int      { return len(h) }
func (h blobHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *blobHeap) Push(x any)   { *h = append(*h, x.(*missingBlob)) }
func (h *blobHeap) Pop() any {
	last := len(*h) - 1
	b := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	return b
}

type seqHeap struct{ blobHeap }

func (h *seqHeap) Less(i, j int) bool { return h.blobHeap[i].seq < h.blobHeap[j].seq }

type timeHeap struct{ blobHeap }

func (h *timeHeap) Less(i, j int) bool {
	a, b := h.blobHeap[i], h.blobHeap[j]
	return a.nextAttempt.Before(b.nextAttempt) || a.nextAttempt.Equal(b.nextAttempt) && a.seq < b.seq
}
