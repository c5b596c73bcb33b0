package trace

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// request returns the context and the trace of a request with an id.
func request(id string) (context.Context, *Trace) {
	t := newTrace(Origin{ID: id})
	return With(context.Background(), t), t
}

// spend takes some seconds of the fake clock in a step.
func spend(ctx context.Context, k Kind, seconds time.Duration) {
	defer Begin(ctx, k).End()
	time.Sleep(seconds * time.Second)
}

// wantSteps compares the steps that took any time, in order.
func wantSteps(t *testing.T, steps []Step, want string) {
	t.Helper()
	var got []string
	for _, s := range steps {
		if s.Took > 0 {
			got = append(got, strings.TrimSpace(fmt.Sprintf("%s %v %s", s.Name(), s.Took, s.Joined)))
		}
	}
	if got := strings.Join(got, ", "); got != want {
		t.Errorf("steps = %s, want %s", got, want)
	}
}

func TestEachInstantBelongsToInnermostStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, trace := request("a")
		time.Sleep(time.Second)

		download := Begin(ctx, Upstream)
		time.Sleep(2 * time.Second)
		spend(ctx, Verify, 3)
		time.Sleep(4 * time.Second)
		wantSteps(t, trace.Steps(time.Now()), "other 1s, upstream 2s, verify 3s, upstream 4s")

		download.End()
		download.End()
		if got, want := Describe(Totals(trace.Steps(time.Now()))), "upstream 6s, verify 3s, other 1s"; got != want {
			t.Errorf("totals = %s, want %s", got, want)
		}
	})
}

func TestBranchCountsOnlyWhileFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, trace := request("a")
		branchCtx, branch := Branch(ctx)
		go spend(branchCtx, Upstream, 5)

		spend(ctx, SumDB, 2)
		defer Begin(ctx, Pull).End()
		defer Follow(ctx, branch).End()
		time.Sleep(4 * time.Second)

		wantSteps(t, trace.Steps(time.Now()), "sumdb 2s, upstream 3s, pull 1s")
		if got := ID(branchCtx); got != "a" {
			t.Errorf("the branch has the id %q, want a", got)
		}
	})
}

func TestJoinedRequestGetsOnlyItsPartOfSharedWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var outer, inner Group
		do := func(ctx context.Context, g *Group, work func(context.Context)) {
			done, waiting := g.DoChan(ctx, "key", func(t *Trace) (any, error) {
				work(With(context.Background(), t))
				return nil, nil
			})
			defer waiting.End()
			<-done
		}
		fetch := func(ctx context.Context) {
			do(ctx, &outer, func(ctx context.Context) {
				do(ctx, &inner, func(ctx context.Context) { spend(ctx, SumDB, 5) })
				spend(ctx, Upstream, 2)
			})
		}

		firstCtx, first := request("first")
		go fetch(firstCtx)
		time.Sleep(4 * time.Second)
		secondCtx, second := request("second")
		fetch(secondCtx)

		wantSteps(t, first.Steps(time.Now()), "sumdb 5s, upstream 2s")
		wantSteps(t, second.Steps(time.Now()), "sumdb 1s first, upstream 2s first")

		thirdCtx, third := request("third")
		fetch(thirdCtx)
		wantSteps(t, third.Steps(time.Now()), "sumdb 5s, upstream 2s")
	})
}

func TestManyStepsAreBoundedAndStillAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, trace := request("a")
		for range 1000 {
			call := BeginCall(ctx, "n2", http.Header{})
			time.Sleep(2 * time.Second)
			call.End(nil)
			spend(ctx, Retry, 1)
		}

		steps := trace.Steps(time.Now())
		if len(steps) > maxSteps+1 {
			t.Errorf("got %d steps, want at most %d", len(steps), maxSteps+1)
		}
		wantSteps(t, Totals(steps), "node n2 33m20s, retry 16m40s")
	})
}

func TestCallIsExplainedByStepsOfOtherNode(t *testing.T) {
	remote := []Step{{Kind: SumDB, Took: 20 * time.Second}, {Kind: Upstream, Took: 5 * time.Second}}
	for name, tt := range map[string]struct {
		offset, took time.Duration
		want         string
	}{
		"the whole call":     {0, 26, "sumdb@n2 20s, upstream@n2 5s, node n2 1s"},
		"a client left soon": {0, 3, "sumdb@n2 3s"},
		"a client came late": {19, 6, "sumdb@n2 1s, upstream@n2 5s"},
	} {
		t.Run(name, func(t *testing.T) {
			s := Step{Kind: Node, Node: "n2", Offset: tt.offset * time.Second, Took: tt.took * time.Second}
			wantSteps(t, s.Explain(remote), tt.want)
		})
	}
}

func TestServerTimingExplainsNoMoreThanTheWait(t *testing.T) {
	primary := Timing([]Step{{Kind: SumDB, Took: 2 * time.Second}, {Kind: Git, Took: time.Second}, {Kind: Store, Took: time.Second}})
	for header, want := range map[string]string{
		primary:                        "sumdb@primary 2s, upstream@primary 1s, node primary 2s",
		"cdn;desc=miss, " + primary:    "sumdb@primary 2s, upstream@primary 1s, node primary 2s",
		"sumdb;dur=4000000000":         "sumdb@primary 5s",
		"sumdb;dur=-1, source;dur=1e9": "node primary 5s",
		"":                             "node primary 5s",
	} {
		t.Run(header, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, trace := request("a")
				call := BeginCall(ctx, Primary, http.Header{})
				time.Sleep(5 * time.Second)
				call.End(&http.Response{Header: http.Header{TimingHeader: {header}}})

				wantSteps(t, trace.Steps(time.Now()), want)
			})
		})
	}
}

func TestServerTimingAlsoExplainsDuplicateThatLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, trace := request("a")
		original := BeginCall(ctx, Primary, http.Header{})
		time.Sleep(10 * time.Second)
		duplicate := BeginCall(ctx, Primary, http.Header{})
		time.Sleep(15 * time.Second)
		original.End(&http.Response{Header: http.Header{TimingHeader: {"sumdb;dur=20000, source;dur=5000"}}})
		duplicate.End(nil)

		wantSteps(t, Totals(trace.Steps(time.Now())), "sumdb@primary 20s, upstream@primary 5s")
	})
}

const (
	traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	parent  = "00f067aa0ba902b7"
	valid   = "-" + traceID + "-" + parent + "-01"
)

func TestTraceparent(t *testing.T) {
	for header, want := range map[string]string{
		"00" + valid:                             "00" + valid,
		"01" + valid + "-more":                   "01" + valid,
		"00" + valid + "-more":                   "",
		"00" + valid + "\n":                      "",
		"ff" + valid:                             "",
		strings.ToUpper("00" + valid):            "",
		"00-" + traceID + "-0000000000000000-01": "",
		"00-" + strings.Repeat("0", 32) + "-" + parent + "-01": "",
		"Bearer secret": "",
	} {
		if got := Traceparent(http.Header{parentHeader: {header}}); got != want {
			t.Errorf("Traceparent(%q) = %q, want %q", header, got, want)
		}
	}
}

func TestRequestIDComesFromHeaderOrTraceparent(t *testing.T) {
	for name, tt := range map[string]struct {
		ids  []string
		want string
	}{
		"an id":        {[]string{"build-7"}, "build-7"},
		"no id":        {nil, traceID},
		"an unsafe id": {[]string{"a b"}, traceID},
		"two ids":      {[]string{"a", "b"}, traceID},
	} {
		got := ReadOrigin(http.Header{IDHeader: tt.ids, parentHeader: {"00" + valid}})
		if want := (Origin{ID: tt.want, Trace: traceID, Parent: parent, Sampled: true}); got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}

	if a, b := ReadOrigin(nil), ReadOrigin(nil); a.ID == b.ID || !IsValidID(a.ID) {
		t.Errorf("new ids are %q and %q, want two valid ones", a.ID, b.ID)
	}
}

func TestCalledNodeContinuesTheTrace(t *testing.T) {
	ctx, trace := request("build-7")
	h := http.Header{}
	defer BeginCall(ctx, "n2", h).End(nil)

	steps := trace.Steps(time.Now())
	want := Origin{ID: "build-7", Trace: trace.Origin().TraceID(), Parent: steps[len(steps)-1].Call}
	if got := ReadOrigin(h); got != want {
		t.Errorf("the other node reads %+v, want %+v", got, want)
	}
}

func TestOverlapBelongsToTheWaitThatEndsLast(t *testing.T) {
	for name, tt := range map[string]struct {
		lookup, download time.Duration
		want, wantStages string
	}{
		"a longer download": {6, 8, "upstream 8s first", "sumdb 6s, upstream 2s"},
		"a longer lookup":   {8, 6, "sumdb 8s first", "sumdb 8s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, first := request("first")
				joinedCtx, joined := request("second")
				defer Follow(joinedCtx, first).End()

				branchCtx, branch := Branch(ctx)
				overlap := BeginOverlap(ctx, branch)
				go spend(branchCtx, Upstream, tt.download)
				spend(ctx, SumDB, tt.lookup)
				overlap.End(tt.download > tt.lookup)

				defer Follow(ctx, branch).End()
				time.Sleep(max(tt.download-tt.lookup, 0) * time.Second)
				wantSteps(t, Totals(joined.Steps(time.Now())), tt.want)
				wantSteps(t, first.Stages(time.Now()), tt.wantStages)
			})
		})
	}
}

func TestPullNamesTheSourceOfThePrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, trace := request("a")
		defer BeginPull(ctx, Git).End()

		call := BeginCall(ctx, Primary, http.Header{})
		time.Sleep(5 * time.Second)
		call.End(&http.Response{Header: http.Header{TimingHeader: {"source;dur=5000"}}})
		time.Sleep(2 * time.Second)

		wantSteps(t, trace.Steps(time.Now()), "git@primary 5s, pull 2s")
	})
}

func TestOnlyFirstCallOfBackgroundWorkHasNoParent(t *testing.T) {
	first, second := http.Header{}, http.Header{}
	BeginCall(Background(t.Context(), "prefetch"), "n2", first).End(nil)
	BeginCall(With(t.Context(), newTrace(ReadOrigin(first))), "n3", second).End(nil)

	if a, b := ReadOrigin(first), ReadOrigin(second); !a.IsBackground || b.IsBackground {
		t.Errorf("the nodes read %+v and %+v, want IsBackground only in the first", a, b)
	}
}
