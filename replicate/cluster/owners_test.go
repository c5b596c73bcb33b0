package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/replicate/peer"
)

// candidates returns a node for each id, whose first letter is its zone. The suffix x means no
// upstream, and s means a silent upstream.
func candidates(list ...string) (out []candidate) {
	for _, id := range list {
		silent := strings.HasSuffix(id, "s")
		out = append(out, candidate{
			Member:     peer.Member{ID: id, Zone: id[:1]},
			fetches:    !silent && !strings.HasSuffix(id, "x"),
			lastResort: silent,
		})
	}
	return out
}

// rankings returns each node's ranking for a key.
func rankings(key string, all []candidate) map[string]Ranking {
	turns := map[string]Ranking{}
	for i, self := range all {
		turns[self.ID] = rank(key, self, slices.Delete(slices.Clone(all), i, i+1))
	}
	return turns
}

// All questions for a key go to one node, which has an upstream.
func TestOneOwner(t *testing.T) {
	owners := map[string]bool{}
	for i := range 200 {
		owner := ""
		for id, turn := range rankings(fmt.Sprint("key ", i), candidates("a1", "a2", "a3", "b1", "b2", "b3x", "c1x", "c2x")) {
			to := id
			if len(turn.Ahead) > 0 {
				to = turn.Ahead[0].ID
			} else if !turn.Eligible {
				t.Fatalf("key %d: nobody fetches it for %s", i, id)
			}
			if owner == "" {
				owner = to
			}
			if to != owner {
				t.Fatalf("key %d: %s asks %s, others %s", i, id, to, owner)
			}
		}
		owners[owner] = true
	}
	if len(owners) != 5 {
		t.Errorf("the owners are %v, want the five that fetch", owners)
	}
}

// A node with a silent upstream is no owner while another node's upstream answers. If all are
// silent, all are candidates.
func TestSilentIsNoOwner(t *testing.T) {
	for i := range 50 {
		key := fmt.Sprint("key ", i)
		for id, turn := range rankings(key, candidates("a1s", "a2", "b1", "b2s", "c1x")) {
			if s := ids(turn.Ahead); strings.Contains(s, "s") || strings.Contains(s, id) {
				t.Fatalf("%s: %+v", id, turn)
			}
			if fetches := id == "a2" || id == "b1"; turn.Eligible != fetches || !fetches && len(turn.Ahead) != 2 {
				t.Fatalf("%s: %+v", id, turn)
			}
		}
		all, healthy := rankings(key, candidates("a1s", "b1s", "c1x")), rankings(key, candidates("a1", "b1", "c1x"))
		for _, id := range []string{"a1", "b1"} {
			if got, want := all[id+"s"], healthy[id]; len(got.Ahead) > 1 || got.Eligible != want.Eligible || !got.Eligible {
				t.Fatalf("all are silent: %s: %+v", id, got)
			}
		}
		if n := len(all["c1x"].Ahead); n != 2 {
			t.Fatalf("all are silent: %+v", all["c1x"])
		}
	}
}

// A node whose zone is cut off from the others asks the upstream itself; one without an upstream never does.
func TestTurnOfAZoneAlone(t *testing.T) {
	if turn := rank("key", candidates("a1")[0], nil); len(turn.Ahead) > 0 || !turn.Eligible {
		t.Errorf("alone: %+v", turn)
	}
	if turn := rank("key", candidates("a1x")[0], candidates("a2x")); len(turn.Ahead) > 0 || turn.Eligible {
		t.Errorf("alone and without an upstream: %+v", turn)
	}
	if turn := rank("key", candidates("a1x")[0], candidates("b1")); ids(turn.Ahead) != "b1" || turn.Eligible {
		t.Errorf("without an upstream: %+v", turn)
	}
}

// A slow, silent or draining node is no owner while another node can fetch. That includes this
// node.
func TestTurnsFollowWhatNodesSay(t *testing.T) {
	fetches := Status{Fetches: true}
	late := Status{Fetches: true, Starts: 99} // marks the node whose answers take 2 s
	for name, test := range map[string]struct {
		a1, a2, a3   Status
		slow, silent bool   // the state of this node
		fetchers     string // the nodes that fetch, over all keys
	}{
		"all are well":                {fetches, fetches, fetches, false, false, "a1 a2 a3 self"},
		"one is about to stop":        {fetches, fetches, Status{Fetches: true, Draining: true}, false, false, "a1 a2 self"},
		"one is slow":                 {fetches, Status{Slow: "its disk", LastResort: true}, fetches, false, false, "a1 a3 self"},
		"one has a silent upstream":   {Status{MemberView: MemberView{Silent: "timeout"}}, fetches, fetches, false, false, "a2 a3 self"},
		"one has no upstream":         {Status{}, fetches, fetches, false, false, "a2 a3 self"},
		"one answers late":            {fetches, late, fetches, false, false, "a1 a3 self"},
		"this node is slow":           {fetches, fetches, fetches, true, false, "a1 a2 a3"},
		"its upstream is unreachable": {fetches, fetches, fetches, false, true, "a1 a2 a3"},
		"all are slow":                {Status{Slow: "its disk", LastResort: true}, Status{Slow: "its disk", LastResort: true}, Status{}, true, false, "a1 a2 self"},
	} {
		f := &fakeCluster{}
		f.add("a1", 0, test.a1)
		f.add("a2", 0, test.a2)
		f.add("a3", 0, test.a3)
		if test.a2.Starts == late.Starts {
			f.seen[1].Last = 2 * time.Second
		}
		why := func(so bool) func() error {
			return func() error {
				if so {
					return errors.New("why")
				}
				return nil
			}
		}
		turns := Owners{members: f.members(), fetches: func() bool { return true }, checkSpeed: why(test.slow), checkUpstream: func(string) error { return why(test.silent)() }}
		first := map[string]bool{}
		for i := range 100 {
			turn := turns.Of(fmt.Sprint("key ", i))
			if len(turn.Ahead) > 0 {
				first[turn.Ahead[0].ID] = true
			} else if turn.Eligible {
				first["self"] = true
			}
		}
		if got := strings.Join(slices.Sorted(maps.Keys(first)), " "); got != test.fetchers {
			t.Errorf("%s: %s fetch, want %s", name, got, test.fetchers)
		}
	}
}

// A private module is fetched by nodes that have an upstream for its entry, whether or not their upstream for public modules answers.
func TestTurnsOfPrivateModules(t *testing.T) {
	const entry = "corp.example"
	answers, silent := map[string]bool{entry: false}, map[string]bool{entry: true}
	for name, test := range map[string]struct {
		a1, a2, a3 Status
		silent     string // the entry whose upstream does not answer this node; "": the one for public modules
		fetchers   string
	}{
		"all are well":          {Status{Fetches: true, Private: answers}, Status{Fetches: true, Private: answers}, Status{Fetches: true, Private: answers}, "none", "a1 a2 a3 self"},
		"two without the entry": {Status{Fetches: true}, Status{Fetches: true, Private: map[string]bool{"other.example": false}}, Status{Fetches: true, Private: answers}, "none", "a3 self"},
		"one is silent":         {Status{Fetches: true, Private: silent}, Status{Fetches: true, Private: answers}, Status{Fetches: true}, entry, "a2"},
		"all are silent":        {Status{Fetches: true, Private: silent}, Status{Fetches: true, Private: silent}, Status{Fetches: true}, entry, "a1 a2 self"},
		"public ones are":       {Status{MemberView: MemberView{Silent: "timeout"}, Private: answers}, Status{MemberView: MemberView{Silent: "timeout"}, Private: silent}, Status{Private: answers}, "", "a1 self"},
		"one is slow":           {Status{Slow: "its disk", LastResort: true, Private: answers}, Status{Fetches: true, Private: answers}, Status{Fetches: true}, "none", "a2 self"},
	} {
		f := &fakeCluster{}
		f.add("a1", 0, test.a1)
		f.add("a2", 0, test.a2)
		f.add("a3", 0, test.a3)
		turns := Owners{members: f.members(), fetches: func() bool { return true }, checkSpeed: func() error { return nil }}
		turns.checkUpstream = func(match string) error {
			if match == test.silent {
				return errors.New("timeout")
			}
			return nil
		}
		turns.privatePattern = func(modulePath string) string {
			if modulePath != "corp.example/m" {
				t.Errorf("%s: the path is %q", name, modulePath)
			}
			return entry
		}
		first := map[string]bool{}
		for i := range 100 {
			turn := turns.Of(fmt.Sprintf("corp.example/m@v1.0.%d", i))
			if len(turn.Ahead) > 0 {
				first[turn.Ahead[0].ID] = true
			} else if turn.Eligible {
				first["self"] = true
			}
		}
		if got := strings.Join(slices.Sorted(maps.Keys(first)), " "); got != test.fetchers {
			t.Errorf("%s: %s fetch, want %s", name, got, test.fetchers)
		}
	}
}
