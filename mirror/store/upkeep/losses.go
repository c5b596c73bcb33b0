package upkeep

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/store"
)

// Finder identifies the activity that discovered a damaged blob.
type Finder uint8

// How damaged blobs are found.
const (
	ByRead Finder = iota // a client's read
	ByScrub
	ByPeer  // a request from another node
	ByStart // found before the last restart
	numFinder
)

var finderNames = [numFinder]string{"read", "scrub", "peer", "start"}

// Unhealed describes a damaged or missing blob that is not repaired yet.
type Unhealed struct {
	Digest  string       `json:"digest"`
	Module  string       `json:"module,omitempty"` // empty until the blob is found in the catalog
	Version string       `json:"version,omitempty"`
	Kind    string       `json:"kind,omitempty"`
	Damage  store.Damage `json:"damage"`
	Found   time.Time    `json:"found"`
	Tries   int          `json:"tries"`
	Next    time.Time    `json:"next,omitzero"`   // when the next repair attempt is due
	Error   string       `json:"error,omitempty"` // why the last repair attempt failed
}

// losses tracks the blobs that were stored and are now damaged or missing.
type losses struct {
	mu         sync.Mutex // guards the maps and the overflow flag below
	unrepaired map[artifact.Digest]*loss
	detected   [numFinder]map[store.Damage]int64 // number of losses, by Finder and kind of damage
	healed     map[string]int64                  // number of repairs, keyed by where the good copy came from

	toLocate chan artifact.Digest // lost blobs whose version [Syncer.locate] must look up
	// overflowed is true if a digest did not fit into toLocate. All unrepaired blobs must then be
	// looked up.
	overflowed bool
	lossLog    *rate.Limiter // limits log lines about losses
	pullLog    *rate.Limiter // limits log lines about failed pulls, including repairs
}

// loss describes one damaged or missing blob, and the attempts to repair it.
type loss struct {
	damage  store.Damage
	by      Finder
	foundAt time.Time
	reason  string

	// module and kind are zero until the blob has been found in the catalog.
	module module.Version
	kind   artifact.Kind

	tries       int // number of failed repair attempts
	nextAttempt time.Time
	err         error // why the last attempt failed
}

const (
	// maxLosses limits how many damaged blobs are tracked. The next scrub rediscovers any others.
	maxLosses   = 1 << 16
	maxUnhealed = 100 // maximum length of Health.List
	maxErrorLen = 500 // maximum length of an error message in a status, in bytes
	// logBurst is how many log lines may be written in a burst. After that, the limit is one per
	// second.
	logBurst = 20

	locateQueueSize = 1024 // capacity of losses.toLocate
)

// The sources of a repaired blob, as they appear in metrics and logs.
const (
	fromNode     = "peer"
	fromUpstream = "upstream"
)

func newLosses() *losses {
	l := &losses{
		unrepaired: map[artifact.Digest]*loss{},
		healed:     map[string]int64{fromNode: 0, fromUpstream: 0},
		toLocate:   make(chan artifact.Digest, locateQueueSize),
		lossLog:    rate.NewLimiter(1, logBurst),
		pullLog:    rate.NewLimiter(1, logBurst),
	}
	for by := range numFinder {
		l.detected[by] = map[store.Damage]int64{store.Missing: 0, store.WrongBytes: 0, store.Unreadable: 0}
	}
	return l
}

// queueLocate queues a lost blob, so that [Syncer.locate] looks up which version it belongs to.
func (ls *losses) queueLocate(d artifact.Digest) {
	select {
	case ls.toLocate <- d:
	default:
		ls.mu.Lock()
		defer ls.mu.Unlock()
		ls.overflowed = true
	}
}

// add records the loss of d. It returns false if the loss is already recorded, or if maxLosses has
// been reached.
func (ls *losses) add(d artifact.Digest, l *loss) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.unrepaired[d] != nil || len(ls.unrepaired) >= maxLosses {
		return false
	}
	l.foundAt = time.Now()
	ls.unrepaired[d] = l
	return true
}

func (ls *losses) count(l *loss) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.detected[l.by][l.damage]++
}

// setVersion records which module version and artifact a lost blob belongs to, and reports whether
// the blob is still lost.
func (ls *losses) setVersion(d artifact.Digest, mv module.Version, k artifact.Kind) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.unrepaired[d]
	if l != nil {
		l.module, l.kind = mv, k
	}
	return l != nil
}

// recordFailure records a failed repair attempt. It returns the number of attempts so far, or 0 if
// the blob is not known to be lost.
func (ls *losses) recordFailure(d artifact.Digest, next time.Time, err error) (tries int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.unrepaired[d]
	if l == nil {
		return 0
	}
	l.tries++
	l.nextAttempt, l.err = next, err
	return l.tries
}

// has reports whether the blob d is known to be damaged or missing.
func (ls *losses) has(d artifact.Digest) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.unrepaired[d] != nil
}

// Health summarizes this node's damaged blobs.
type Health struct {
	Bad      int64      `json:"bad"`      // number of damaged blobs found since startup
	Healed   int64      `json:"healed"`   // number repaired, including any found before startup
	Unhealed int        `json:"unhealed"` // number still waiting for repair
	Untried  int        `json:"untried"`  // number for which no repair has been attempted yet
	List     []Unhealed `json:"list"`     // the blobs that have waited longest for repair
}

// Health returns a summary of the damaged blobs.
func (sy *Syncer) Health() Health {
	ls := sy.losses
	ls.mu.Lock()
	defer ls.mu.Unlock()

	h := Health{List: []Unhealed{}}
	for _, by := range ls.detected {
		for _, n := range by {
			h.Bad += n
		}
	}
	for _, n := range ls.healed {
		h.Healed += n
	}

	for d, l := range ls.unrepaired {
		h.Unhealed++
		if l.tries == 0 {
			h.Untried++
		}

		u := Unhealed{
			Digest:  d.String(),
			Damage:  l.damage,
			Found:   l.foundAt.UTC().Truncate(time.Second),
			Tries:   l.tries,
			Module:  l.module.Path,
			Version: l.module.Version,
		}
		if l.kind != 0 {
			u.Kind = l.kind.String()
		}
		if l.err != nil {
			u.Error = printable.Truncate(l.err.Error(), maxErrorLen)
			u.Next = l.nextAttempt.UTC().Truncate(time.Second)
		}
		h.List = append(h.List, u)
	}

	slices.SortFunc(h.List, func(a, b Unhealed) int {
		return cmp.Or(a.Found.Compare(b.Found), cmp.Compare(a.Digest, b.Digest))
	})
	h.List = h.List[:min(len(h.List), maxUnhealed)]
	return h
}

// lossCounts is a copy of the counters in [losses].
type lossCounts struct {
	detected [numFinder]map[store.Damage]int64
	healed   map[string]int64
	unhealed int
}

func (ls *losses) counts() lossCounts {
	ls.mu.Lock()
	defer ls.mu.Unlock()

	c := lossCounts{healed: maps.Clone(ls.healed), unhealed: len(ls.unrepaired)}
	for by := range numFinder {
		c.detected[by] = maps.Clone(ls.detected[by])
	}
	return c
}

func (ls *losses) metrics() *metric.Set {
	var set metric.Set
	counts := metric.OnScrape(&set, func() (lossCounts, bool) { return ls.counts(), true })

	counts.Counters("modmirror_mirror_bad_blobs_total",
		"Damaged stored blobs, by kind of damage and how it was found. Check the disk.",
		[]string{"damage", "by"}, func(c lossCounts, emit metric.Emit) {
			for by := range numFinder {
				for damage, n := range c.detected[by] {
					emit(float64(n), string(damage), finderNames[by])
				}
			}
		})

	counts.Counters("modmirror_mirror_healed_blobs_total", "Repaired blobs, by source of the good copy.",
		[]string{"from"}, func(c lossCounts, emit metric.Emit) {
			for from, n := range c.healed {
				emit(float64(n), from)
			}
		})

	counts.Gauge("modmirror_mirror_unhealed_blobs", "Damaged blobs that are not repaired yet.",
		func(c lossCounts) float64 { return float64(c.unhealed) })
	return &set
}
