package cli

import (
	"errors"
	"strings"
	"testing"

	"modmirror/cmd/internal/config"
	"modmirror/replicate/cluster"
)

// someMembers returns a view: V is a live voter, L the leader, v a dead voter, r one that cannot
// write, and n a nonvoter.
func someMembers(what string) (v cluster.View) {
	v.Leader = "AAAAAAAA"
	for i, c := range what {
		v.Nodes = append(v.Nodes, cluster.MemberView{ID: string(rune('A'+i)) + "AAAAAAA", Name: "n" + string(rune('1'+i)), Voter: c != 'n', Leader: c == 'L', Alive: c != 'v', CannotWrite: c == 'r', Role: "voter"})
	}
	return v
}

func TestChangesOfMembers(t *testing.T) {
	for _, test := range []struct {
		members, verb string
		at            int
		after         cluster.Quorum
		refusal       string // "": the change is allowed
	}{
		{"VVV", "remove", 0, cluster.Quorum{Voters: 2, Alive: 2}, ""},
		{"VVv", "remove", 2, cluster.Quorum{Voters: 2, Alive: 2}, ""}, // removes the dead voter
		{"VVv", "remove", 0, cluster.Quorum{Voters: 2, Alive: 1}, "would leave no quorum"},
		{"VVv", "demote", 2, cluster.Quorum{Voters: 2, Alive: 2}, ""},
		{"VVv", "demote", 1, cluster.Quorum{Voters: 2, Alive: 1}, "would leave no quorum"},
		{"VVr", "remove", 0, cluster.Quorum{Voters: 2, Alive: 2, ReadOnly: 1}, "must be able to write"},
		{"VVr", "remove", 2, cluster.Quorum{Voters: 2, Alive: 2}, ""},
		{"Vrr", "remove", 0, cluster.Quorum{Voters: 2, Alive: 2, ReadOnly: 2}, "must be able to write"},
		{"Vrrn", "promote", 3, cluster.Quorum{Voters: 4, Alive: 4, ReadOnly: 2}, ""}, // a step of the repair
		{"V", "remove", 0, cluster.Quorum{Voters: 0, Alive: 0}, "the only voter"},
		{"Vn", "demote", 0, cluster.Quorum{Voters: 0, Alive: 0}, "the only voter"},
		{"Vvvn", "remove", 3, cluster.Quorum{Voters: 3, Alive: 1}, "there is no quorum"},
		{"Vvvn", "promote", 3, cluster.Quorum{Voters: 4, Alive: 2}, "there is no quorum"},
		{"VVVn", "remove", 3, cluster.Quorum{Voters: 3, Alive: 3}, ""},
		{"VVVn", "promote", 3, cluster.Quorum{Voters: 4, Alive: 4}, ""},
		{"VVVn", "demote", 3, cluster.Quorum{Voters: 3, Alive: 3}, ""}, // keeps the nonvoter from being promoted
		{"LVV", "remove", 0, cluster.Quorum{Voters: 2, Alive: 2}, "cluster transfer first"},
		{"LVV", "demote", 0, cluster.Quorum{Voters: 2, Alive: 2}, "cluster transfer first"},
		{"LVV", "remove", 1, cluster.Quorum{Voters: 2, Alive: 2}, ""},
		{"L", "remove", 0, cluster.Quorum{Voters: 0, Alive: 0}, "the only voter"},
		{"VVV", "promote", 1, cluster.Quorum{Voters: 3, Alive: 3}, "is already a voter"},
	} {
		v := someMembers(test.members)
		c := planMemberChange(v, test.verb, v.Nodes[test.at])
		err := c.validate()
		if c.after != test.after || (err == nil) != (test.refusal == "") || err != nil && !strings.Contains(err.Error(), test.refusal) || errors.Is(err, config.ErrUsage) {
			t.Errorf("%s, %s n%d: after %+v, %v; want %+v, %q", test.members, test.verb, test.at+1, c.after, err, test.after, test.refusal)
		}
	}
}

func TestChangeIsExplained(t *testing.T) {
	v := someMembers("VVV")
	v.Nodes[2].Address = "c:3001"
	var out strings.Builder
	planMemberChange(v, "remove", v.Nodes[2]).print(&out)
	want := `remove n3 (voter, c:3001)
  now    3 voters, 3 alive; the quorum is 2: 1 more may fail
  after  2 voters, 2 alive; the quorum is 2: no more may fail
  note   an even number of voters survives no more failures than one fewer: 1 or 3 are better
  note   n3 is running: it will leave the cluster, and can rejoin only after modmirror cluster reset --keep-blobs
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}
