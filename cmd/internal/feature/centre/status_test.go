package centre

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
)

func pollOf(name, instance string, at time.Time) lastPoll {
	return lastPoll{Name: name, Report: edge.Report{Instance: instance}, at: at}
}

func (r *roster) wantState(t *testing.T, row int64, want string) {
	t.Helper()
	if got := summarize(catalog.Token{}, r.instancesOf("paris"), time.Hour, row); got.State != want {
		t.Errorf("for row %d, the edge is %v, want %s", row, got, want)
	}
}

func TestEdgeWhosePollsFailIsNotCurrent(t *testing.T) {
	t.Parallel()
	var r roster
	r.init()
	p := pollOf("paris", "A", time.Now().Add(-time.Minute))
	receive := func(after time.Duration, failing, refused bool) {
		p.at, p.Failing, p.Refused = p.at.Add(after), failing, refused
		r.receive(p)
	}

	receive(10*time.Second, true, false) // as the first poll after a start
	r.wantState(t, 0, api.EdgeCurrent)
	receive(15*time.Second, true, false) // as when it cannot verify the responses
	r.wantState(t, 0, api.EdgeBehind)
	receive(time.Second, false, false)
	r.wantState(t, 0, api.EdgeCurrent)
	receive(time.Second, true, true)
	r.wantState(t, 0, api.EdgeBehind)
}

func TestConfirmationOutlastsALaterPollAtAnotherNode(t *testing.T) {
	t.Parallel()
	var r roster
	r.init()
	earlier, later := pollOf("paris", "A", time.Now().Add(-time.Second)), pollOf("paris", "A", time.Now())
	earlier.Confirmed = 18

	r.merge(later)
	r.wantState(t, 18, api.EdgeSilent)
	r.merge(earlier)
	r.wantState(t, 18, api.EdgeCurrent)
	r.wantState(t, 19, api.EdgeSilent)
}

func TestStateOfAnEdge(t *testing.T) {
	t.Parallel()
	type poll struct {
		edge.Report
		ago time.Duration
	}
	for want, polls := range map[string][]poll{
		"unused": nil,
		"current, 2 running, lag none, hit rate 90%":                   {{Report: edge.Report{Hits: 9}}, {edge.Report{Misses: 1}, 30 * time.Second}},
		"current, 1 running, 1 silent, lag none, hit rate none":        {{}, {ago: 5 * time.Minute}, {ago: 2 * time.Hour}},
		"behind, 2 running, lag 40s, hit rate none":                    {{}, {Report: edge.Report{Behind: 40}}},
		"behind, 1 running, lag none, ledger 1m0s late, hit rate none": {{Report: edge.Report{Backlog: 60}}},
		"silent, lag 48h0m0s, hit rate none":                           {{ago: 48 * time.Hour}, {edge.Report{Stopped: true}, 49 * time.Hour}},
		"stopped, hit rate none":                                       {{edge.Report{Stopped: true}, 48 * time.Hour}},
		"current, 1 running, lag none, hit rate 100%":                  {{Report: edge.Report{Hits: 1<<63 - 1, Misses: -5, Behind: -1}}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r roster
			r.init()
			for i, p := range polls {
				p.Instance, p.Protocol = fmt.Sprint(i), rules.Protocol
				r.merge(lastPoll{Name: "paris", Report: p.Report, at: time.Now().Add(-p.ago)})
				r.merge(pollOf("paris", p.Instance, time.Now().Add(-p.ago-time.Second))) // from another node
			}
			if got := summarize(catalog.Token{Name: "paris"}, r.instancesOf("paris"), time.Hour, 0).String(); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
	if e := summarize(catalog.Token{Used: time.Now()}, nil, time.Hour, 0); e.State != api.EdgeSilent || e.Lag != 3600 {
		t.Errorf("an edge that has not polled since the start of this node: %+v", e)
	}
}

func TestEdgeThatHasStoppedHidesNoSilentOneWithItsToken(t *testing.T) {
	t.Parallel()
	var silent, stopped lastPoll
	silent.Age, stopped.Age, stopped.Stopped = 10*time.Minute, time.Minute, true

	if e := summarize(catalog.Token{}, []lastPoll{silent, stopped}, time.Hour, 0); !hasSilentInstance(e) {
		t.Errorf("a revocation does not name %+v", e)
	}
	if e := summarize(catalog.Token{}, []lastPoll{stopped}, time.Hour, 0); hasSilentInstance(e) {
		t.Errorf("a revocation names %+v", e)
	}
}

func TestEdgeWithAnOlderProtocolIsOutdated(t *testing.T) {
	t.Parallel()
	for protocol, want := range map[int]int{0: 1, rules.Protocol - 1: 1, rules.Protocol: 0, rules.Protocol + 1: 0} {
		var poll lastPoll
		poll.Protocol = protocol
		if got := summarize(catalog.Token{}, []lastPoll{poll}, time.Hour, 0).Outdated; got != want {
			t.Errorf("protocol %d: %d instances are outdated, want %d", protocol, got, want)
		}
	}
}

func TestWarningsOfTheLedger(t *testing.T) {
	t.Parallel()
	got := warningsOf([]api.Edge{{Name: "a", State: api.EdgeCurrent}, {Name: "b", State: api.EdgeSilent, Backlog: 90}, {Name: "c", State: api.EdgeStopped},
		{Name: "d", State: api.EdgeBehind, Backlog: 60}, {Name: "e", State: api.EdgeUnused}})
	if len(got) != 2 || got[0][:6] != "edge b" || got[1][:6] != "edge d" {
		t.Errorf("got %q", got)
	}
}

func TestInstancesAreBounded(t *testing.T) {
	t.Parallel()
	var r roster
	r.init()
	r.merge(pollOf("paris", "", time.Now().Add(-time.Minute)))
	for i := range maxInstances + 10 {
		r.merge(pollOf("stolen", fmt.Sprint(i), time.Now()))
	}
	if stolen, paris := len(r.instancesOf("stolen")), len(r.instancesOf("paris")); stolen != maxInstances || paris != 1 {
		t.Errorf("there are %d and %d instances", stolen, paris)
	}
}
