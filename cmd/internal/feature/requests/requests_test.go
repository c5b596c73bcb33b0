package requests

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
)

var (
	served    = requests.Result{Status: 200}
	abandoned = requests.Result{Failed: true}
)

func step(k trace.Kind, seconds time.Duration) trace.Step {
	return trace.Step{Kind: k, Took: seconds * time.Second}
}

// try returns a try of one request at a node. All tries begin at the same time.
func try(node string, result requests.Result, steps ...trace.Step) row {
	e := requests.Entry{Origin: trace.Origin{ID: "a"}, Start: time.Unix(1e9, 0), Path: "/zip", Result: result}
	e.Steps = steps
	for _, s := range steps {
		e.Took += s.Took
	}
	return row{Entry: e, node: node}
}

func TestBalancerGetsOnlyTheTimeThatNoTryExplains(t *testing.T) {
	for name, tt := range map[string]struct {
		rows []row
		want string
	}{
		"a frozen node": {
			[]row{try("n2", served, step(trace.Balancer, 40), step(trace.Upstream, 2))},
			"42s in 1 request, 0 failed: balancer 40s, upstream 2s (n2 2s)",
		},
		"a slow upstream": {
			[]row{
				try("n1", served, step(trace.Balancer, 40), step(trace.Upstream, 10)),
				try("n1", abandoned, step(trace.Upstream, 40)),
			},
			"50s in 2 requests, 0 failed: upstream 50s (n1 50s)",
		},
		"the frozen node reads its try later": {
			[]row{
				try("n2", served, step(trace.Balancer, 40), step(trace.Upstream, 2)),
				try("n1", abandoned, step(trace.Balancer, 300)),
			},
			"42s in 2 requests, 0 failed: balancer 40s, upstream 2s (n2 2s)",
		},
	} {
		got := newList(api.RequestFilter{}, joinTries(tt.rows)).Summary(api.RequestQuery{})
		if !strings.HasSuffix(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestNoteExplainsOnlyARealWaitAtTheBalancer(t *testing.T) {
	for between, want := range map[time.Duration]bool{200 * time.Millisecond: false, 5 * time.Second: true} {
		rows := joinTries([]row{
			try("n1", abandoned, step(trace.Retry, 35)),
			try("n2", served, trace.Step{Kind: trace.Balancer, Took: 35*time.Second + between}),
		})

		notes := new(Server).notes(newList(api.RequestFilter{}, rows), rows, time.Time{})
		if got := len(notes) > 0; got != want {
			t.Errorf("%v between the tries: notes = %q", between, notes)
		}
	}
}

func TestTotalsNameTheClientsThatWaitedOrRequestedMost(t *testing.T) {
	var rows []row
	add := func(client string, n int, seconds time.Duration) {
		r := try("n1", served, step(trace.Queue, seconds))
		r.Client = client
		for range n {
			rows = append(rows, r)
		}
	}
	add("noisy", 600, 1)
	for i := range time.Duration(8) {
		add(fmt.Sprint("c", int(i)), 1+int(i), 10+i)
	}

	var got []string
	for _, c := range newList(api.RequestFilter{}, rows).Clients {
		got = append(got, fmt.Sprint(c.Client, " ", c.Requests, " ", c.Seconds))
	}
	if got, want := strings.Join(got, ", "), "c7 8 17, c6 7 16, c5 6 15, c4 5 14, c3 4 13, noisy 600 1"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestListHasNoControlCharacterOfAClient(t *testing.T) {
	const hostile = "a\u009b\u202eb"
	r := try("n1", requests.Result{Failed: true, Err: hostile})
	r.Client, r.Method, r.Path = hostile, hostile, hostile

	if got := fmt.Sprint(newList(api.RequestFilter{}, []row{r})); strings.ContainsAny(got, "\u009b\u202e") {
		t.Errorf("got %q", got)
	}
}

func TestOwnListHasOnlyWhatTheResponsesHad(t *testing.T) {
	alice := &auth.Reader{Name: "token alice"}
	entry := func(client string, change func(*requests.Entry)) requests.Entry {
		e := try("", served, trace.Step{Kind: trace.Git, Took: time.Second, Node: "secret", Joined: "secret"}).Entry
		e.Client, e.Address, e.Path, e.Err = client, "secret", "/secret", "secret"
		change(&e)
		return e
	}
	results := []nodeResult{
		{node: "secret", nodeAnswer: nodeAnswer{Entries: []requests.Entry{
			entry(alice.Name, func(e *requests.Entry) { e.Path, e.Reason = "/mine", "try again" }),
			entry(alice.Name, func(e *requests.Entry) { e.Path, e.Reason = "/secret.example/m/@v/list", "secret" }),
			entry(alice.Name, func(e *requests.Entry) { e.Path, e.Reason = "/secret.example/m/@v/5%.info", "secret" }),
			entry(alice.Name, func(e *requests.Entry) { e.Path, e.Status = "/refused", 403 }),
			entry(alice.Name, func(e *requests.Entry) { e.For = "secret" }),
			entry("token Alice", func(*requests.Entry) {}),
		}}},
		{node: "secret", err: errors.New("secret")},
	}

	keepOwn(results, alice, func(string) bool { return false })
	rows, _ := merge(results)
	list := newList(api.RequestFilter{Client: alice.Name}, rows)
	list.Warnings = warnings(api.RequestFilter{}, time.Now(), results)
	hideFromClient(&list, alice)

	text, _ := json.Marshal(list)
	if strings.Contains(string(text), "secret") || len(list.Warnings) != 1 {
		t.Errorf("got %s, want no secret and a warning", text)
	}
	var got []string
	for _, r := range list.Requests {
		got = append(got, fmt.Sprint(r.Path, r.Steps, r.Error))
	}
	const want = "/mine[git 1.0s]try again, (private)[other 1.0s], (private)[other 1.0s], /refused[other 1.0s]"
	if got := strings.Join(got, ", "); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestFreezeReplacesTheStepsThatItInterrupted(t *testing.T) {
	r := try("n1", abandoned, step(trace.Balancer, 5), step(trace.SumDB, 1), step(trace.Upstream, 45))
	var f freezes
	f.add(period{r.Start, r.Start.Add(4 * time.Second)})
	f.add(period{r.Start.Add(8 * time.Second), r.Start.Add(50 * time.Second)})
	r.Steps = f.stepsOf(r.Entry)

	const want = "[balancer 5.0s sumdb@n1 1.0s upstream@n1 2.0s node n1 42.0s upstream@n1 1.0s]"
	if got := fmt.Sprint(r.listed().Steps); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
