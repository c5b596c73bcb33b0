package upkeep

import (
	pq "container/heap"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// missing is a blob that the puller must get. Only the puller's loop touches it.
type missing struct {
	seq    int64 // sequence number of the change that refers to the blob
	module module.Version
	kind   artifact.Kind
	ref    artifact.Ref
	since  time.Time
	at     time.Time // earliest time of the next attempt
	wait   time.Duration
	bulk   int  // number of attempts to pull the blob in a batch
	lost   bool // the blob was stored here before, so this is a repair
	// arrived is true once the blob no longer needs pulling. Its entry is removed from the bySeq
	// heap when it reaches the top.
	arrived bool
	forged  bool // the blob does not match its checksum record; see gate.IsForged
}

// missingQueue is the queue of missing blobs. It uses two heaps, because with 65,000 unavailable
// blobs, a linear search after every pull would saturate a CPU core.
type missingQueue struct {
	bySeq  seqHeap                     // all blobs, in catalog order
	byTime timeHeap                    // the blobs not being pulled, ordered by their next attempt
	of     map[artifact.Ref][]*missing // entries by blob; several versions can share a go.mod
	bytes  int64
	count  int
}

func (w *missingQueue) add(b *missing) {
	if w.of == nil {
		w.of = map[artifact.Ref][]*missing{}
	}
	w.of[b.ref] = append(w.of[b.ref], b)
	w.count++
	w.bytes += b.ref.Size
	pq.Push(&w.bySeq, b)
	pq.Push(&w.byTime, b)
}

// first returns the blob with the lowest seq, or nil.
func (w *missingQueue) first() *missing {
	for w.bySeq.Len() > 0 {
		if b := w.bySeq.blobHeap[0]; !b.arrived {
			return b
		}
		pq.Pop(&w.bySeq)
	}
	return nil
}

// due returns the time of the next attempt, or false if no blob is waiting.
func (w *missingQueue) due() (at time.Time, ok bool) {
	if w.byTime.Len() == 0 {
		return at, false
	}
	return w.byTime.blobHeap[0].at, true
}

// take removes and returns the next blob to pull, or nil if none is due. The caller must later pass
// the blob to putBack or done.
func (w *missingQueue) take(now time.Time) *missing {
	if at, ok := w.due(); !ok || now.Before(at) {
		return nil
	}
	return pq.Pop(&w.byTime).(*missing)
}

// putBack returns a taken blob to the queue.
func (w *missingQueue) putBack(b *missing) { pq.Push(&w.byTime, b) }

// done removes a blob for good, after it was returned by [missingQueue.take].
func (w *missingQueue) done(b *missing) {
	b.arrived = true
	w.count--
	w.bytes -= b.ref.Size
	w.of[b.ref] = slices.DeleteFunc(w.of[b.ref], func(o *missing) bool { return o == b })
	if len(w.of[b.ref]) == 0 {
		delete(w.of, b.ref)
	}
}

// blobHeap implements heap.Interface, except for Less.
type blobHeap []*missing

func (h blobHeap) Len() int      { return len(h) }
func (h blobHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *blobHeap) Push(x any)   { *h = append(*h, x.(*missing)) }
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
	return a.at.Before(b.at) || a.at.Equal(b.at) && a.seq < b.seq
}
