package prefetch

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
)

const (
	// A prefetch counts as useless if no client requests the file within usefulFor.
	usefulFor = 10 * time.Minute
	// maxTracked limits how many prefetches are tracked. Beyond it, the oldest are forgotten, and
	// count as useless unless they were requested.
	maxTracked = 4096
)

// demand tracks recent client requests, and counts useful and useless prefetches.
type demand struct {
	useful, useless prometheus.Counter
	requested       lru.Cache[string, bool]

	mu          sync.Mutex // guards the fields below
	lastRequest time.Time
	// unrequested holds the prefetched files that no client has requested yet.
	unrequested map[string]bool
	order       []prefetchedFile // all recent prefetches, requested or not, oldest first
}

type prefetchedFile struct {
	key string
	at  time.Time
}

func newDemand(results *prometheus.CounterVec) *demand {
	return &demand{
		useful:      results.WithLabelValues("useful"),
		useless:     results.WithLabelValues("useless"),
		requested:   lru.New[string, bool](keyCacheBytes),
		unrequested: map[string]bool{},
	}
}

func keyOf(f File) string { return flight.Key(f.Kind, f.Module) }

// noteRequest records a client's request for f. It reports whether this is the first request for a
// prefetched file, in which case it counts the prefetch as useful.
func (d *demand) noteRequest(f File) (useful bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.lastRequest = time.Now()
	d.expire(d.lastRequest)

	key := keyOf(f)
	d.requested.Put(key, true, 0, usefulFor)
	useful = d.unrequested[key]
	if useful {
		delete(d.unrequested, key)
		d.useful.Inc()
	}
	return useful
}

func (d *demand) wasRequested(f File) bool {
	_, ok := d.requested.Get(keyOf(f))
	return ok
}

func (d *demand) isIdle() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.lastRequest) >= idleAfter
}

func (d *demand) notePrefetched(f File) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.wasRequested(f) { // a client requested f during the prefetch
		d.useful.Inc()
		return
	}

	now := time.Now()
	key := keyOf(f)
	d.unrequested[key] = true
	d.order = append(d.order, prefetchedFile{key: key, at: now})
	d.expire(now)
}

// expire stops tracking the prefetches that exceed usefulFor or maxTracked, and counts the
// unrequested ones as useless. The caller must hold mu.
func (d *demand) expire(now time.Time) {
	for len(d.order) > maxTracked || len(d.order) > 0 && now.Sub(d.order[0].at) > usefulFor {
		if oldest := d.order[0].key; d.unrequested[oldest] {
			delete(d.unrequested, oldest)
			d.useless.Inc()
		}
		d.order = d.order[1:]
	}
}
