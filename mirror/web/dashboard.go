package web

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/units"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/usage"
)

// dashboard is the data for the parts of the health page that depend on the viewer.
type dashboard struct {
	layout.Frame
	usage.Figures
	PublicOnly bool // the mirror has private modules which the figures omit
}

// dashboardFor returns the figures for the period in the URL.
func (p *Page) dashboardFor(r *http.Request, frame layout.Frame) (*dashboard, error) {
	name := r.URL.Query().Get("period")
	d := &dashboard{Frame: frame}

	if i := slices.IndexFunc(usage.Periods, func(p usage.Period) bool { return p.Name == name }); i >= 0 {
		d.Figures = p.config.Usage(r, usage.Periods[i])
	} else if name == "" {
		d.Figures = p.config.Usage(r, usage.Period{})
	} else {
		return nil, layout.Errorf(http.StatusBadRequest, "the period must be 1h, 24h or 30d")
	}

	d.PublicOnly = d.Scope == usage.PublicModules && len(p.config.Entries.Served()) > 0
	return d, nil
}

// Periods returns the periods that a viewer can choose.
func (*dashboard) Periods() []usage.Period { return usage.Periods }

// tile is one of the large figures at the top of the dashboard.
type tile struct {
	Name, Value, Note string
	State             layout.State
}

const noValue = "–"

// Tiles returns the large figures.
func (d *dashboard) Tiles() []tile {
	requests := tile{Name: "Requests", Value: formatCount(float64(d.Sum.Total())), Note: "none failed"}
	if failed := d.Sum.Requests[artifact.OutcomeError]; failed > 0 {
		requests.Note = formatCount(float64(failed)) + " failed"
	}
	served := tile{Name: "Served", Value: disk.Size(d.Sum.Served), Note: disk.Size(d.Sum.Fetched) + " fetched"}
	if len(d.Absent) > 0 || d.Crashed {
		requests.Value, served.Value = "≥ "+requests.Value, "≥ "+served.Value
	}

	hits := tile{Name: "Hit rate", Value: noValue, Note: "nothing was served"}
	if rate, ok := d.Sum.HitRate(); ok {
		hits.Value = formatShare(rate)
		hits.Note = disk.Size(max(d.Sum.Served-d.Sum.Fetched, 0)) + " of traffic saved"
		if n := d.Sum.Prefetched(); n > 0 {
			hits.Note = "and " + formatShare(float64(n)/float64(d.Sum.Hits()+n+d.Sum.Misses())) + " prefetched"
		}
	}

	stored := tile{Name: "Stored modules", Value: noValue, Note: "not counted yet"}
	if s := d.Stored; s != nil {
		stored.Value = disk.Size(s.Bytes)
		stored.Note = roughCount(s.Versions, "version") + " of " + roughCount(s.Modules, "module")
	}
	return []tile{requests, hits, served, stored, d.diskTile()}
}

func roughCount(n int64, noun string) string {
	return formatCount(float64(n)) + " " + plural(int(n), noun, noun+"s")
}

func (d *dashboard) diskTile() tile {
	const soon, year = 14, 365 // days

	t := tile{Name: "Disk full in", Note: "at the recent rate"}
	if d.DiskOf != "" {
		t.Note = "on " + d.DiskOf + ", " + t.Note
	}

	switch days := d.Disk.Days; {
	case !d.Disk.Known:
		t.Value, t.Note = noValue, "needs an hour of history"
	case days > year:
		t.Value = "> 1 year"
	case days < 1:
		t.Value, t.State = "< 1 day", layout.Bad
	case days < soon:
		t.Value, t.State = units.Count(int(days), "day"), layout.Warn
	default:
		t.Value = units.Count(int(days), "day")
	}
	return t
}

// Charts returns the drawn charts.
func (d *dashboard) Charts() []chart {
	counter := func(name, colour string, count func(usage.Step) int64) series {
		return series{Name: name, Colour: colour, value: func(s usage.Step) (float64, bool) { return float64(count(s)), true }}
	}
	outcome := func(name, colour string, o artifact.Outcome) series {
		return counter(name, colour, func(s usage.Step) int64 { return s.Requests[o] })
	}
	quantile := func(name, colour string, q float64) series {
		return series{Name: name, Colour: colour, value: func(s usage.Step) (float64, bool) {
			took, ok := s.Quantile(q)
			return float64(took), ok
		}}
	}

	perStep := "per " + d.Period.StepTitle
	charts := []chart{
		{Title: "Requests", Unit: perStep, Shape: bars, format: formatCount, minTop: 4, Series: []series{
			counter("hit", "green", usage.Step.Hits),
			counter("prefetched", "teal", usage.Step.Prefetched),
			counter("fetched", "blue", usage.Step.Misses),
			outcome("not found", "grey", artifact.OutcomeMiss),
			outcome("refused", "amber", artifact.OutcomeRefused),
			outcome("cancelled", "violet", artifact.OutcomeGone),
			outcome("failed", "red", artifact.OutcomeError),
		}},
		{Title: "Hit rate", Shape: line, format: formatShare, minTop: 1, Series: []series{
			{Name: "served from storage", Colour: "green", value: usage.Step.HitRate},
		}},
		{Title: "Latency", Shape: line, format: formatNanoseconds, minTop: float64(time.Millisecond), Series: []series{
			quantile("median", "green", 0.5),
			quantile("95th percentile", "blue", 0.95),
		}},
		{Title: "Traffic", Unit: perStep, Shape: line, format: formatBytes, minTop: 1000, Series: []series{
			counter("served", "green", func(s usage.Step) int64 { return s.Served }),
			counter("fetched", "blue", func(s usage.Step) int64 { return s.Fetched }),
		}},
		{Title: "Stored size", Shape: line, sameOnAllNodes: true, format: formatBytes, minTop: 1000, Series: []series{
			{Name: "zips", Colour: "blue", value: storedBytes},
		}},
		{Title: "Failures prevented", Unit: perStep, Shape: bars, format: formatCount, minTop: 4, Series: []series{
			counter("served while the source was down", "green", func(s usage.Step) int64 { return s.InOutage }),
			counter("saved by a retry", "violet", func(s usage.Step) int64 { return s.Retried }),
		}},
	}

	f := d.Figures
	f.Steps = sinceFirstData(f.Steps)
	for i, c := range charts {
		charts[i] = c.draw(f)
	}
	return charts
}

// sinceFirstData drops the steps before a new mirror's first data.
func sinceFirstData(steps []usage.Step) []usage.Step {
	first := slices.IndexFunc(steps, func(s usage.Step) bool { return s.Known })
	return steps[max(first, 0):]
}

func storedBytes(s usage.Step) (float64, bool) {
	if s.Stored == nil {
		return 0, false
	}
	return float64(s.Stored.Bytes), true
}

// sourceBadge describes a source. A row without a name can stand for several sources.
func sourceBadge(s usage.SourceState) layout.Badge {
	switch {
	case s.Failing == 0 && s.State == problem.SourceUntested:
		return badge(layout.Note, string(s.State))
	case s.Failing == 0 && s.State == problem.SourceSlow:
		return badge(layout.Warn, string(s.State))
	case s.Failing == 0:
		return badge(layout.OK, "ok")
	case s.Failing == s.Nodes:
		return badge(layout.Bad, s.Fault)
	case s.Name == "":
		return badge(layout.Warn, s.Fault+" in part")
	}
	return badge(layout.Warn, fmt.Sprintf("%s on %d of %d nodes", s.Fault, s.Failing, s.Nodes))
}
