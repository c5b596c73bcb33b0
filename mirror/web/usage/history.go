package usage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"modmirror/mirror"
)

// Period is a time range that ends now.
type Period struct {
	Name      string // in URLs and JSON
	Title     string
	Step      time.Duration
	StepTitle string
	Steps     int
}

// The periods for which a node keeps its history.
var (
	Hour  = Period{Name: "1h", Title: "hour", Step: time.Minute, StepTitle: "minute", Steps: 60}
	Day   = Period{Name: "24h", Title: "24 hours", Step: 15 * time.Minute, StepTitle: "15 minutes", Steps: 96}
	Month = Period{Name: "30d", Title: "30 days", Step: 6 * time.Hour, StepTitle: "6 hours", Steps: 120}

	Periods = []Period{Hour, Day, Month}
)

// Point describes one node during one step of a [Period]. The gauges have their last values.
type Point struct {
	Public  mirror.Counts `json:"public,omitzero"`
	Private mirror.Counts `json:"private,omitzero"`
	Crashed bool          `json:"crashed,omitzero"` // a crash may have lost some of the counts

	At     time.Time `json:"at"`               // when the gauges were read
	Stored *Stock    `json:"stored,omitempty"` // nil until the catalog has been counted
	Free   int64     `json:"free,omitzero"`    // free bytes on the disk; 0 if unknown
}

// History maps the name of a period and the start of a step, in Unix seconds, to a point. A step
// during which the node did not run has none.
type History map[string]map[int64]Point

// Add adds a sample to the current step of each period.
func (h History) Add(sample Point) {
	for _, period := range Periods {
		start := sample.At.Truncate(period.Step).Unix()
		old, sum := h[period.Name][start], sample
		sum.Public.Add(old.Public)
		sum.Private.Add(old.Private)
		sum.Crashed = sum.Crashed || old.Crashed
		sum.Stored = cmp.Or(sum.Stored, old.Stored)
		h.put(period, start, sum, sample.At)
	}
}

// put stores a point. If the period is full, it deletes the point that is farthest from now. So a
// clock that is wrong for a moment costs one point, and not the whole history.
func (h History) put(period Period, start int64, p Point, now time.Time) {
	if h[period.Name] == nil {
		h[period.Name] = map[int64]Point{}
	}
	points := h[period.Name]
	points[start] = p

	if len(points) > period.Steps {
		distance := func(start int64) int64 { return max(start-now.Unix(), now.Unix()-start) }
		delete(points, slices.MaxFunc(slices.Collect(maps.Keys(points)), func(a, b int64) int {
			return cmp.Compare(distance(a), distance(b))
		}))
	}
}

// update copies the points of other that have changed since the given time.
func (h History) update(other History, since time.Time) {
	now := time.Now()
	for _, period := range Periods {
		for start, p := range other[period.Name] {
			if !p.At.Before(since) {
				h.put(period, start, p, now)
			}
		}
	}
}

// Forecast says how long a node's disk lasts if it keeps filling as it did.
type Forecast struct {
	Known bool // false until there is an hour of history
	// Days is the time until the disk is full. It is infinite if the free space does not shrink.
	Days float64
}

// forecast extrapolates the change of the free space in the last week.
func (h History) forecast(now time.Time) Forecast {
	const week = 7 * 24 * time.Hour

	var first, last Point
	for _, points := range h {
		for _, p := range points {
			if p.Free <= 0 || now.Sub(p.At) > week || p.At.Sub(now) > time.Hour {
				continue
			}
			if first.At.IsZero() || p.At.Before(first.At) {
				first = p
			}
			if p.At.After(last.At) {
				last = p
			}
		}
	}

	span := last.At.Sub(first.At)
	if span < time.Hour {
		return Forecast{}
	}
	perDay := float64(max(first.Free-last.Free, 0)) / span.Hours() * 24
	return Forecast{Known: true, Days: float64(last.Free) / perDay}
}
