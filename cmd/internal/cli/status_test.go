package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/remote/edge"
)

func wantNarrow(t *testing.T, out string) {
	t.Helper()
	for line := range strings.SplitSeq(out, "\n") {
		if got := utf8.RuneCountInString(line); got > 100 {
			t.Errorf("got %d columns, want at most 100: %s", got, line)
		}
	}
}

func wantTexts(t *testing.T, out string, want bool, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if got := strings.Contains(out, text); got != want {
			t.Errorf("the output has %q: got %v, want %v\n%s", text, got, want, out)
		}
	}
}

// statusText prints the status of a healthy node, after edit has changed it.
func statusText(t *testing.T, sc screen, edit func(*api.Status)) string {
	t.Helper()
	const healthy = `{"ready":"ok", "writes":"ok", "leaderName":"node2",
		"usage":{"stored":{"modules":2, "versions":3, "bytes":3300000}, "requests":8, "hitRate":0.75},
		"databases":[{"name":"db.test", "anchors":[7], "sources":[{"name":"proxy", "usable":true}]}]}`
	var s api.Status
	if err := json.Unmarshal([]byte(healthy), &s); err != nil {
		t.Fatal(err)
	}
	s.Node.Leader = "LEADERID"
	s.Disk.Directory = strings.Repeat("/längeres", 30)
	s.Usage.LastBackup = time.Now().Add(-3 * time.Hour)
	edit(&s)

	var out strings.Builder
	if err := sc.printStatus(&out, s); err != nil {
		t.Fatal(err)
	}
	if sc.wraps {
		wantNarrow(t, out.String())
	}
	return out.String()
}

func TestStatusLayouts(t *testing.T) {
	const figures = `stored     3 versions of 2 modules, 3.3 MB of zips
hit rate   75.0% in the last 24 hours, with 8 requests
backup     3h ago`

	for name, sc := range map[string]screen{"pipe": {}, "verbose": {wraps: true}, "brief": {wraps: true, brief: true}} {
		t.Run(name, func(t *testing.T) {
			out := statusText(t, sc, func(*api.Status) {})

			wantTexts(t, out, true, figures)
			wantTexts(t, "^"+out, sc.brief, "^health     ok\nstored")
			wantTexts(t, out, !sc.brief, "ready      ok", "root ", "anchors", "garbage", "scrub", "proxy: used")
			wantTexts(t, out, sc.wraps, "leader     node2")
			wantTexts(t, "^"+out, !sc.wraps, "^modmirror", "leader     LEADERID")
		})
	}
}

func TestBriefStatusHidesNoFault(t *testing.T) {
	for want, edit := range map[string]func(*api.Status){
		"draining":       func(s *api.Status) { s.Ready = "draining" },
		"no room":        func(s *api.Status) { s.Writes = "no room" },
		"with 1 problem": func(s *api.Status) { s.Problems = []string{strings.Repeat("long ", 50)} },
		"TOO SLOW":       func(s *api.Status) { s.Scrub.Late = true },
		"1 not repaired": func(s *api.Status) { s.Scrub.Health.Unhealed = 1 },
		"example.com: unreachable": func(s *api.Status) {
			s.Sources = []api.SourceState{{Kind: api.PrivateSource, Name: "example.com", State: "unreachable"}}
		},
		"db.test: unreachable": func(s *api.Status) {
			s.Sources = []api.SourceState{{Kind: api.DatabaseSource, Name: "db.test", State: "unreachable"}}
		},
	} {
		t.Run(want, func(t *testing.T) {
			out := statusText(t, screen{wraps: true, brief: true}, edit)
			wantTexts(t, out, true, want)
			wantTexts(t, out, false, "health     ok")
		})
	}
}

func TestStatusCallsNoFailingSourceUsed(t *testing.T) {
	out := statusText(t, screen{}, func(s *api.Status) { s.Databases[0].Sources[0].Failing = true })
	wantTexts(t, out, true, "proxy: failing")
}

func TestStatusOfOlderNodeInventsNoFigures(t *testing.T) {
	out := statusText(t, screen{}, func(s *api.Status) { s.Usage = nil })
	wantTexts(t, out, false, "none recorded", "24 hours")
}

func TestStatusOfEdgeKeepsItsLabelForScripts(t *testing.T) {
	asEdge := func(s *api.Status) { s.Centre = &edge.Status{Centre: "https://a.example"} }
	wantTexts(t, statusText(t, screen{}, asEdge), true, "\ncentre     https://a.example")
	wantTexts(t, statusText(t, screen{wraps: true}, asEdge), true, "\nprimary    https://a.example")
}

func TestPipedStatusKeepsThePlainListOfUpstreams(t *testing.T) {
	s := api.Status{
		Upstream: []string{"https://a.example", "direct"},
		Sources:  []api.SourceState{{Kind: api.UpstreamSource, Name: "https://a.example", State: "ok"}},
	}

	for sc, want := range map[screen]string{
		{}:            "upstream  https://a.example, direct\n          state of upstream https://a.example: ok\n",
		{wraps: true}: "upstream  https://a.example: ok\nupstream  direct\n",
	} {
		var got strings.Builder
		sc.printRows(&got, func(row rowFunc) { sc.printSources(s, row) })
		if got.String() != want {
			t.Errorf("the layout %+v gives\n%s\nwant\n%s", sc, &got, want)
		}
	}
}
