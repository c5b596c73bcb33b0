package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/mirrortest/memnet"
	"modmirror/mirror/mirrortest/poll"
)

func TestOwner(t *testing.T) {
	var all []Member
	for i := range 5 {
		all = append(all, Member{ID: fmt.Sprint("node", i), Address: "h:1"})
	}
	first := map[string]int{}
	moved := 0
	for i := range 1000 {
		key := fmt.Sprint("key", i)
		order := Owner(key, all)
		first[order[0].ID]++
		shuffled := slices.Clone(all)
		slices.Reverse(shuffled)
		if !slices.Equal(Owner(key, shuffled), order) {
			t.Fatal("the order depends on the order of the candidates")
		}
		// Removing one node does not change the order of the others.
		rest := slices.DeleteFunc(slices.Clone(order), func(m Member) bool { return m.ID == "node2" })
		got := Owner(key, slices.DeleteFunc(slices.Clone(all), func(m Member) bool { return m.ID == "node2" }))
		if !slices.Equal(got, rest) {
			moved++
		}
	}
	if moved > 0 {
		t.Errorf("%d keys moved between nodes that stayed", moved)
	}
	for id, n := range first {
		if n < 140 || n > 260 {
			t.Errorf("%s owns %d of 1000 keys", id, n)
		}
	}
	var ids string // nodes of two versions must agree
	for _, m := range Owner("example.com/m@v1.0.0", all) {
		ids += m.ID[4:]
	}
	if want := "14230"; ids != want {
		t.Errorf("the order is %s, want %s as ever", ids, want)
	}
	if got := Owner("k", nil); len(got) != 0 {
		t.Errorf("Owner of nothing = %v", got)
	}
}

// simulate runs f on the fake clock, so that no poll times out because the machine stalls. Its
// function start opens a link on a network in memory.
func simulate(t *testing.T, f func(t *testing.T, start func(id string) *testNode)) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(memnet.Config{Latency: func(memnet.Link) time.Duration { return time.Millisecond }})
		hosts := 0

		f(t, func(id string) *testNode {
			hosts++
			ip := fmt.Sprint("10.0.0.", hosts)
			return start(t, id, func(c *Config, _ *Hello) { c.Listen, c.Network = ip+":3001", network.Host(ip) })
		})
	})
}

func TestTable(t *testing.T) {
	simulate(t, func(t *testing.T, start func(id string) *testNode) {
		a := start("a")
		var fail atomic.Bool
		var asked atomic.Int64
		status := func(n *testNode) {
			n.Handle("GET /v1/status", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				asked.Add(1)
				if fail.Load() {
					http.Error(w, "ill", 500)
					return
				}
				fmt.Fprintf(w, `{"node":%q}`, n.Self().Node)
			}))
		}
		b, c, hung := start("b"), start("c"), start("hung")
		status(b)
		c.Handle("GET /v1/status", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "no json") }))
		hung.Handle("GET /v1/status", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		other := b.Self().Member() // an address that was given to another node
		other.ID = "gone"
		var members atomic.Pointer[[]Member]
		members.Store(&[]Member{a.Self().Member(), b.Self().Member(), c.Self().Member(), hung.Self().Member(), other})
		tab := NewTable(TableConfig{Link: a.Link, Interval: 16 * time.Millisecond, Members: func() []Member { return *members.Load() },
			Parse: func(b json.RawMessage) any { return string(b) }})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- tab.Run(ctx) }()
		defer func() {
			cancel()
			if err := <-done; !errors.Is(err, context.Canceled) {
				t.Errorf("Run = %v", err)
			}
		}()
		row := func(id string) (s Seen) {
			for _, r := range tab.All() {
				if r.ID == id {
					s = r
				}
			}
			return s
		}
		poll.WaitFor(t, "b is healthy, beside one that hangs", func() bool { return row("b").Healthy && asked.Load() > 5 })
		if s := row("b"); s.Parsed != `{"node":"b"}` || s.RTT <= 0 || s.Sent.IsZero() || s.At.Before(s.Sent) || s.Zone != "z1" || s.Err != nil {
			t.Errorf("b: %+v", s)
		}
		poll.WaitFor(t, "c has an error", func() bool {
			return ClassOf(row("gone").Err) == OtherNode && row("c").Err.Error() == "its status is not JSON"
		})
		if h := healthy(tab); len(h) != 1 || h[0].ID != "b" {
			t.Errorf("Healthy = %v", h)
		}
		if len(tab.All()) != 4 {
			t.Errorf("All = %v, want all but the node itself", tab.All())
		}
		fail.Store(true)
		poll.WaitFor(t, "b is ill", func() bool { return !row("b").Healthy })
		if s := row("b"); s.Err == nil || s.Parsed != `{"node":"b"}` {
			t.Errorf("b when ill: %+v", s)
		}
		fail.Store(false)
		poll.WaitFor(t, "b is well again", func() bool { return row("b").Healthy })
		tab.Missed("b", errors.New("it did not respond"))
		poll.WaitFor(t, "b is well again after it was missed", func() bool { return row("b").Healthy })
		members.Store(&[]Member{b.Self().Member()})
		poll.WaitFor(t, "the others are forgotten", func() bool { return len(tab.All()) == 1 })
	})
}

// A distant node is polled half as often, unless it has missed a poll.
func TestTableInterval(t *testing.T) {
	tab := NewTable(TableConfig{Link: new(Link)})
	far, near := 2*distantTrip, distantTrip/2
	for _, tt := range []struct {
		name string
		row  row
		want time.Duration
	}{
		{"near", row{Seen: Seen{Healthy: true, Trip: near}}, defaultPollInterval},
		{"far", row{Seen: Seen{Healthy: true, Trip: far}}, 2 * defaultPollInterval},
		{"far, and ill", row{Seen: Seen{Trip: far}}, defaultPollInterval},
		{"far, and did not answer once", row{Seen: Seen{Healthy: true, Trip: far}, failures: 1}, defaultPollInterval},
		{"not contacted yet", row{}, defaultPollInterval},
	} {
		if got := tab.interval(&tt.row); got != tt.want {
			t.Errorf("%s: every %v, want %v", tt.name, got, tt.want)
		}
	}
}

// A healthy member is polled even if more members hang than there are slots.
func TestTableIsBounded(t *testing.T) {
	simulate(t, func(t *testing.T, start func(id string) *testNode) {
		a, good := start("a"), start("good")
		good.Handle("GET /v1/status", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "{}") }))
		silent, err := a.config.Network.Listen("10.0.0.1:1") // it accepts no connection
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()

		var members []Member
		for i := range 3 * maxPolls {
			members = append(members, Member{ID: fmt.Sprint("hung", i), Address: silent.Addr().String()})
		}
		tab := runTable(t, a, append(members, good.Self().Member())...)

		poll.WaitValue(t, "the healthy member", func() []Seen { return healthy(tab) }, func(seen []Seen) bool {
			return len(seen) == 1
		})
	})
}

func TestMemberGetsOnePollAtATime(t *testing.T) {
	simulate(t, func(t *testing.T, start func(id string) *testNode) {
		a, hung := start("a"), start("hung")
		var polls atomic.Int64
		hung.Handle("GET /v1/status", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			polls.Add(1)
			<-r.Context().Done()
		}))
		runTable(t, a, hung.Self().Member())

		time.Sleep(time.Second) // less than the timeout of a poll
		if got := polls.Load(); got != 1 {
			t.Errorf("polls before the first one has timed out = %d, want 1", got)
		}
	})
}

func TestPollTimeoutFollowsRoundTrip(t *testing.T) {
	for trip, want := range map[time.Duration]time.Duration{
		time.Millisecond:      2 * time.Second,
		30 * time.Millisecond: 2 * time.Second,
		50 * time.Millisecond: 3200 * time.Millisecond,
		80 * time.Millisecond: 5 * time.Second,
		time.Second:           5 * time.Second,
	} {
		table := &Table{rows: map[string]*row{"a": {Seen: Seen{Trip: trip}}}}
		if got := table.timeout("a"); got != want {
			t.Errorf("timeout at a round trip of %v = %v, want %v", trip, got, want)
		}
	}
}

// runTable makes n poll the members in short intervals, until the test ends.
func runTable(t *testing.T, n *testNode, members ...Member) *Table {
	tab := NewTable(TableConfig{Link: n.Link, Interval: 160 * time.Millisecond, Members: func() []Member { return members }})
	done := make(chan error, 1)
	go func() { done <- tab.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	return tab
}

// Trip is the shortest recent poll, so a busy node does not count as distant. A distant node gets
// a longer timeout.
func TestTrip(t *testing.T) {
	const ms = time.Millisecond
	r := &row{}
	table := &Table{rows: map[string]*row{"a": r}}
	if got := table.timeout("a"); got != minPollTimeout || table.timeout("nobody") != minPollTimeout {
		t.Errorf("an answer of a node of which nothing is known may take %v", got)
	}
	r.addDuration(200 * ms) // it had to connect first
	if r.Trip != 200*ms || r.RTT != 200*ms {
		t.Errorf("after one answer: %v, smoothed %v", r.Trip, r.RTT)
	}
	r.addDuration(1 * ms)
	for range tripSamples - 1 {
		r.addDuration(300 * ms)
		if r.Trip != 1*ms || table.timeout("a") != minPollTimeout {
			t.Fatalf("the round trip is %v", r.Trip)
		}
	}
	r.addDuration(80 * ms)
	if r.Trip != 80*ms || table.timeout("a") != maxPollTimeout {
		t.Errorf("the round trip is %v, an answer may take %v", r.Trip, table.timeout("a"))
	}
	var quick row
	quick.addDuration(0)
	if quick.Trip == 0 {
		t.Error("an answer that took no time counts as none")
	}
}

// A member that has just started or joined is polled after its first poll, not in the next round.
func TestNewMemberIsAskedAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, start func(id string) *testNode) {
		a, starting, joining := start("a"), start("starting"), start("joining")
		var members atomic.Pointer[[]Member]
		members.Store(&[]Member{starting.Self().Member()})
		tab := NewTable(TableConfig{Link: a.Link, Interval: time.Hour, Members: func() []Member { return *members.Load() }})
		done := make(chan error, 1)
		go func() { done <- tab.Run(t.Context()) }()
		t.Cleanup(func() { <-done })
		poll.WaitFor(t, "a question in vain", func() bool { s, _ := tab.Get("starting"); return s.Asked && !s.Healthy })
		speaks := func(n *testNode) {
			id := n.Self().Node
			n.Handle("GET /v1/status", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "{}") }))
			tab.Heard(id, []byte("{}"))
			poll.WaitFor(t, id+" is healthy", func() bool { s, _ := tab.Get(id); return s.Healthy })
		}
		speaks(starting)
		members.Store(&[]Member{starting.Self().Member(), joining.Self().Member()})
		speaks(joining)
	})
}

func healthy(tab *Table) []Seen {
	return slices.DeleteFunc(tab.All(), func(s Seen) bool { return !s.Healthy })
}

// A member that polls this node and answers no poll is on a one-way link. A dead one is not.
func TestOneWayLink(t *testing.T) {
	simulate(t, func(t *testing.T, start func(id string) *testNode) {
		a, b := start("a"), start("b")
		var answers atomic.Bool
		b.Handle("GET /v1/status", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if !answers.Load() {
				panic(http.ErrAbortHandler)
			}
			io.WriteString(w, "{}")
		}))
		member := b.Self().Member()
		tab := NewTable(TableConfig{Link: a.Link, Interval: time.Hour, Members: func() []Member { return []Member{member} }})
		tab.dueMembers(time.Now())

		round := func(calls int) Seen {
			for range calls {
				tab.Heard("b", json.RawMessage("{}"))
			}
			tab.poll(t.Context(), member)
			s, _ := tab.Get("b")
			return s
		}
		first := round(0)
		if s := round(oneWayPolls - 1); s.OneWay || s.Healthy {
			t.Errorf("a member that is starting: %+v", s)
		}
		if s := round(1); !s.OneWay || s.Since != first.Since {
			t.Errorf("a member that keeps polling: %+v, want one way since %v", s, first.Since)
		}

		tab.rows["b"].lastIncoming = time.Now().Add(-5 * time.Hour)
		if s := round(0); s.OneWay {
			t.Errorf("a member that polls no more: %+v", s)
		}

		round(oneWayPolls)
		answers.Store(true)
		if s := round(1); s.OneWay || !s.Healthy || !s.Since.After(first.Since) {
			t.Errorf("a member that answers again: %+v", s)
		}
	})
}

// Requests do not wait for a member whose polls time out, and reach it again after its next answer.
func TestUnreachableMember(t *testing.T) {
	simulate(t, func(t *testing.T, start func(id string) *testNode) {
		a, b := start("a"), start("b")
		var answers atomic.Bool
		b.Handle("/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !answers.Load() {
				<-r.Context().Done()
			}
			io.WriteString(w, "{}")
		}))
		member := b.Self().Member()
		tab := NewTable(TableConfig{Link: a.Link, Members: func() []Member { return []Member{member} }})
		tab.dueMembers(time.Now())
		call := func() error {
			_, err := a.Call(t.Context(), Request{Node: "b", Addr: b.addr(), Path: "/v1/work"}, nil, 100)
			return err
		}

		waiting := make(chan error, 1)
		go func() { waiting <- call() }()
		tab.Missed("b", errors.New("it did not respond"))
		tab.poll(t.Context(), member)
		for _, err := range []error{<-waiting, call()} {
			if !errors.Is(err, ErrUnreachable) {
				t.Errorf("a request to a silent member: %v", err)
			}
		}

		answers.Store(true)
		tab.poll(t.Context(), member)
		if err := call(); err != nil {
			t.Errorf("a request to a member that is back: %v", err)
		}
	})
}

// A member that seems distant is polled half as often. Its own polls must not prevent that.
func TestIncomingPollsDoNotStopMeasurements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable(TableConfig{Link: new(Link)})
		table.rows["b"] = &row{Seen: Seen{Healthy: true, Trip: 2 * distantTrip}}
		for range 3 {
			table.Heard("b", json.RawMessage("{}"))
			time.Sleep(defaultPollInterval)
		}

		if wait := table.untilNext(time.Now()); wait != 0 {
			t.Errorf("after three polls from the member, the poll to it is due in %v, want now", wait)
		}
	})
}
