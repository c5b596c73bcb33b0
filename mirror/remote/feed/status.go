package feed

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
)

// States of a follower.
const (
	StateWaiting   = "another node follows"
	StateFollowing = "following"
	StateFailing   = "failing"
)

// Status is the progress of a follower. Entries and Skipped count from the start of the process.
type Status struct {
	Source   string    `json:"source"`
	FeedID   string    `json:"feed"`              // the source's cluster id; "" if it sends none
	State    string    `json:"state"`             // one of the State constants, or the reason for a wait
	Error    string    `json:"error,omitempty"`   // why it is failing
	Through  time.Time `json:"through,omitzero"`  // the copy is complete up to here, except for owed versions
	Behind   int64     `json:"behind"`            // changes of the source after Through; -1 if unknown
	LastRead time.Time `json:"lastRead,omitzero"` // when the source last answered
	Entries  int       `json:"entries"`           // processed entries
	Skipped  int       `json:"skipped"`           // entries that the target's rules exclude
	Refused  int       `json:"refused"`           // versions that failed a check, or were given up
	Failed   int       `json:"failed"`            // versions that could not be fetched
	Owed     []Owed    `json:"owed,omitempty"`    // up to maxShown versions, the refused ones first
	Changed  string    `json:"changed,omitempty"` // why the cursor was last moved back

	// Rechecking means that versions before Through may be missing, because the rules may have
	// changed. Behind is at least 1 then.
	Rechecking bool      `json:"rechecking,omitempty"`
	Rechecked  time.Time `json:"rechecked,omitzero"` // when the last recheck of the whole feed ended
}

const maxShown = 20

// Status returns the follower's progress.
func (f *Follower) Status() Status {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := f.status
	if s.Rechecking = f.recheck.pending(); s.Rechecking {
		s.Behind = max(s.Behind, 1)
	}
	if err := f.recheck.err; err != nil && s.State == StateFollowing {
		s.State, s.Error = StateFailing, err.Error()
	}

	s.Refused = f.state.GivenUp
	for _, o := range f.state.Owed {
		if o.Refused {
			s.Refused++
		} else {
			s.Failed++
		}
	}
	s.Owed = slices.Clone(f.state.Owed)
	slices.SortStableFunc(s.Owed, func(a, b Owed) int { return cmp.Compare(b2i(b.Refused), b2i(a.Refused)) })
	s.Owed = s.Owed[:min(len(s.Owed), maxShown)]
	s.Error = artifact.Truncate(s.Error, maxReason)
	return s
}

func (f *Follower) isFailing() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failing || f.recheck.err != nil
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// logProgress logs the status. Unless now is set, it needs new entries and an interval of
// logEvery.
func (f *Follower) logProgress(now bool) {
	f.mu.Lock()
	entries := f.status.Entries
	if !now && (entries == f.loggedEntries || time.Since(f.loggedAt) < logEvery) {
		f.mu.Unlock()
		return
	}
	f.loggedAt, f.loggedEntries = time.Now(), entries
	f.mu.Unlock()

	s := f.Status()
	f.log.Info("followed a feed", "source", s.Source, "through", FormatSet(s.Through), "behind", s.Behind, "entries", s.Entries, "refused", s.Refused, "failed", s.Failed)
}

// Values of the label "outcome".
const (
	outcomeDone    = "done"
	outcomeSkipped = "skipped"
	outcomeRefused = "refused"
	outcomeFailed  = "failed"
)

func outcomeOf(refused bool) string {
	if refused {
		return outcomeRefused
	}
	return outcomeFailed
}

type metrics struct {
	entries  *prometheus.CounterVec
	failures prometheus.Counter
}

func newMetrics(r prometheus.Registerer, f *Follower) *metrics {
	const ns, sub = "modmirror", "feed"
	m := &metrics{
		entries: prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "entries_total",
			Help: "Entries of the followed feed, by outcome. Retries count too."}, []string{"outcome"}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "failures_total",
			Help: "Attempts in which the feed was unreadable or all its versions failed."}),
	}
	for _, o := range []string{outcomeDone, outcomeSkipped, outcomeRefused, outcomeFailed} {
		m.entries.WithLabelValues(o)
	}
	if r == nil {
		return m
	}
	gauge := func(name, help string, value func(Status) float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: ns, Subsystem: sub, Name: name, Help: help}, func() float64 { return value(f.Status()) }))
	}
	r.MustRegister(m.entries, m.failures)
	gauge("behind", "Changes of the source that this node has not copied; -1 if unknown.", func(s Status) float64 { return float64(s.Behind) })
	gauge("through_timestamp_seconds", "Time up to which the source is copied, except refused and failed versions; 0 if unknown.", func(s Status) float64 {
		if s.Through.IsZero() {
			return 0
		}
		return float64(s.Through.UnixMicro()) / 1e6
	})
	gauge("leading", "1 if this node follows the feed for its cluster.", func(s Status) float64 { return float64(b2i(s.State != StateWaiting)) })
	gauge("failing", "1 if this node's last attempt to follow the feed failed.", func(Status) float64 { return float64(b2i(f.isFailing())) })
	gauge("refused", "Versions of the feed that failed verification and will be retried.", func(s Status) float64 { return float64(s.Refused) })
	gauge("failed", "Versions of the feed that could not be fetched, and are tried again.", func(s Status) float64 { return float64(s.Failed) })
	return m
}
