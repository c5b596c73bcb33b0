package web

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/usage"
)

func TestChartShowsMissingDataAsAGap(t *testing.T) {
	d := dashboard{Figures: usage.Figures{Period: usage.Hour, Steps: []usage.Step{
		{Known: true, Counts: mirror.Counts{Served: 500}}, {}, {Known: true, Partial: true},
	}}}
	traffic := d.Charts()[3]

	for name, path := range map[string]struct{ got, want string }{
		"line":    {traffic.Series[0].Path, "M0 50.0L0.5 50.0h.5M2 100.0L2.5 100.0h.5"},
		"gaps":    {traffic.Gaps, "M1 0H2V100H1z"},
		"partial": {traffic.Partial, "M2 0H3V100H2z"},
	} {
		if path.got != path.want {
			t.Errorf("%s = %q, want %q", name, path.got, path.want)
		}
	}
}

func TestChartOfANewMirrorBeginsWithItsFirstData(t *testing.T) {
	steps := make([]usage.Step, usage.Hour.Steps)
	steps[len(steps)-1] = usage.Step{Known: true, Start: time.Date(2026, 1, 2, 10, 0, 0, 0, time.UTC)}
	d := dashboard{Figures: usage.Figures{Period: usage.Hour, Steps: steps}}

	c := d.Charts()[0]
	if axis, want := strings.Join(c.XAxis, " "), "10:00 10:02 10:04 10:06"; axis != want || c.Gaps != "" {
		t.Errorf("got the axis %q and the gaps %q, want %q and none", axis, c.Gaps, want)
	}
}

func TestDashboardMarksTheFiguresAfterACrash(t *testing.T) {
	for _, crashed := range []bool{false, true} {
		f := usage.Figures{Period: usage.Day, Crashed: crashed}
		p := newPage(t, newFake(), func(c *Config) {
			c.Usage = func(*http.Request, usage.Period) usage.Figures { return f }
		})

		text := parsed(t, ask(p, "/health")).text
		for _, mark := range []string{"Requests ≥", "a node crashed"} {
			if strings.Contains(text, mark) != crashed {
				t.Errorf("crashed = %v: got %s\nwant %q only after a crash", crashed, text, mark)
			}
		}
	}
}

func TestDashboardShowsItsFiguresAsText(t *testing.T) {
	rows := []ledger.Row{{Client: nasty, Module: nasty, Version: nasty, Refused: nasty, Count: 1}}
	f := usage.Figures{
		Period:  usage.Day,
		Stored:  &usage.Totals{Modules: 1, Versions: 12_345, Bytes: 3_300_000},
		Disk:    usage.Forecast{Known: true, Days: 9.5},
		Backups: usage.Backups{Bucket: day.Add(-time.Hour), Drill: day.Add(-72 * time.Hour)},
		Absent:  []usage.Absent{{Node: nasty, Reason: "is unreachable"}},
		Sources: []usage.SourceState{{Source: usage.Source{Name: nasty, Fault: "blocked"}, Nodes: 3, Failing: 1}},
		Modules: rows, Clients: rows, Refusals: rows,
	}
	f.Sum.Requests[0], f.Sum.Requests[1], f.Sum.Latency[1] = 9999, 1, 10_000

	p := newPage(t, newFake(), func(c *Config) {
		c.Usage = func(*http.Request, usage.Period) usage.Figures { return f }
		c.Site = layout.New(layout.Config{Visitor: func(*http.Request) layout.Visitor { return layout.Visitor{Name: "dev"} }})
	})
	p.now = func() time.Time { return day }

	text := parsed(t, ask(p, "/health")).text
	for _, want := range []string{"Requests ≥ 10k", "Hit rate 99.9%", "median 96 µs",
		"Stored modules 3.3 MB 12.3k versions of 1 module", // not "zips": a version may have only a go.mod
		"Disk full in 9 days", "Last backup 60 min ago last drill 3 days ago", "blocked on 1 of 3 nodes", nasty} {
		if !strings.Contains(text, want) {
			t.Errorf("got %s\nwant it to contain %q", text, want)
		}
	}

	if _, stream := p.hub.render(new(sentState), nil); strings.Contains(string(stream), "alert(1)") {
		t.Errorf("the shared stream has a viewer's rows, want none:\n%s", stream)
	}
	if got := ask(p, "/health?period=7y").Code; got != http.StatusBadRequest {
		t.Errorf("an unknown period gets %d, want 400", got)
	}
}
