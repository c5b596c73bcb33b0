package cluster

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/base/report/problem"
)

// A letter is a member: V a voter that answers, v one that does not, r one that cannot write,
// n a member without a vote.
func TestQuorum(t *testing.T) {
	for what, want := range map[string]string{
		"":      "no voters",
		"n":     "no voters",
		"V":     "1 voter, 1 alive; the quorum is 1: no more may fail",
		"VV":    "2 voters, 2 alive; the quorum is 2: no more may fail",
		"VVVn":  "3 voters, 3 alive; the quorum is 2: 1 more may fail",
		"VVv":   "3 voters, 2 alive; the quorum is 2: no more may fail",
		"Vvvn":  "3 voters, 1 alive; the quorum is 2: NO QUORUM, this node cannot commit",
		"VVr":   "3 voters, 3 alive, 1 cannot write; the quorum is 2: no more may fail",
		"Vvr":   "3 voters, 2 alive, 1 cannot write; the quorum is 2: too few can write, nothing new is committed",
		"VVVV":  "4 voters, 4 alive; the quorum is 3: 1 more may fail",
		"VVVVV": "5 voters, 5 alive; the quorum is 3: 2 more may fail",
	} {
		v := View{Leader: "a"}
		for _, c := range what {
			v.Nodes = append(v.Nodes, MemberView{Voter: c != 'n', Alive: c != 'v', CannotWrite: c == 'r'})
		}
		if got := v.Quorum().String(); got != want {
			t.Errorf("%s: %s, want %s", what, got, want)
		}
	}
}

func TestClusterWithoutLeaderPromisesNoToleratedFailure(t *testing.T) {
	voter := MemberView{Voter: true, Alive: true}
	v := View{Nodes: []MemberView{voter, voter, voter}}

	if got, want := v.Quorum().String(), "3 voters, 3 alive; the quorum is 2: there is no leader"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Members a to e are voters, and r is a replica. The link "ab" means that a cannot reach b.
func TestBrokenLinksReduceToleratedFailures(t *testing.T) {
	for _, tt := range []struct{ members, links, want string }{
		{"abc", "bc", "no more may fail"},
		{"abcr", "br rb rc", "1 more may fail"},
		{"abcde", "bc cb", "1 more may fail"},
		{"abcde", "ab ac ad", "1 more may fail"},
		{"abcde", "bc de", "no more may fail"},
	} {
		sent := View{Leader: "a"}
		for id := range strings.SplitSeq(tt.members, "") {
			m := MemberView{ID: id, Voter: id != "r", Alive: true}
			for link := range strings.FieldsSeq(tt.links) {
				if to, ok := strings.CutPrefix(link, id); ok {
					m.Unreached = append(m.Unreached, to)
					m.Problems.Add(problem.Link, "broken", "")
				}
			}
			sent.Nodes = append(sent.Nodes, m)
		}

		var v View // the CLI counts for itself
		data, _ := json.Marshal(sent)
		if err := json.Unmarshal(data, &v); err != nil {
			t.Fatal(err)
		}
		if got := v.Quorum().String(); !strings.HasSuffix(got, tt.want) {
			t.Errorf("%s without %s: %q, want %q", tt.members, tt.links, got, tt.want)
		}
	}
}

func TestOnlyANodeThatIsBehindIsCatchingUp(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		seq, blobs int64         // of 10 changes
		age        time.Duration // of the changes
		want       string
	}{
		"a complete spare node": {10, 10, time.Hour, "nonvoter"},
		"a busy cluster":        {9, 8, time.Second, "nonvoter"},
		"it lacks old changes":  {5, 5, time.Hour, "catching up"},
		"it lacks old blobs":    {10, 5, time.Hour, "catching up"},
	} {
		v := View{Seq: 10, Nodes: []MemberView{{Alive: true, Seen: now, Seq: c.seq, Blobs: c.blobs}}}
		v.Measure(CommitPoint{Seq: 10, At: now}, func(int64) time.Time { return now.Add(-c.age) })

		if got := v.Nodes[0].Suffrage(); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
