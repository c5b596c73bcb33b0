package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"

	"modmirror/mirror/base/report/problem"
	"modmirror/replicate/peer"
)

// With several zones, one whose loss would stop commits is a problem.
func TestZoneRisks(t *testing.T) {
	for voters, want := range map[string]string{ // each letter is a member's zone; voters, a space, then nonvoters
		"aaa":     "",
		"aaa b":   "zone a has 3 of 3 voters: its loss stops commits",
		"aab c":   "zone a has 2 of 3 voters: its loss stops commits",
		"abc":     "",
		"abc abc": "",
		"aabbc":   "",
		"aaabc":   "zone a has 3 of 5 voters: its loss stops commits",
		"aabc":    "zone a has 2 of 4 voters: its loss stops commits",
		"ab":      "zone a has 1 of 2 voters: its loss stops commits, zone b has 1 of 2 voters: its loss stops commits",
		"a bc":    "zone a has 1 of 1 voter: its loss stops commits",
		"-- a":    "zone (none) has 2 of 2 voters: its loss stops commits",
	} {
		v := View{Wanted: 3}
		votes := true
		for _, zone := range strings.Split(voters, "") {
			if zone == " " {
				votes = false
				continue
			}
			v.Nodes = append(v.Nodes, MemberView{Zone: strings.Trim(zone, "-"), Voter: votes, Alive: true, Ready: "ok", Writes: "ok"})
		}
		if got := strings.Join(zoneRisks(v).Lines(), ", "); got != want {
			t.Errorf("%q: %q, want %q", voters, got, want)
		}
		v.Leader = "L"
		if got := strings.Join(findProblems(v).Lines(), ", "); got != want {
			t.Errorf("%q: the problems are %q, want %q", voters, got, want)
		}
		v.Wanted = 1
		if got := zoneRisks(v); len(got) > 0 {
			t.Errorf("%q: %q with --voters 1", voters, got)
		}
	}
}

func TestEachCauseIsOneProblem(t *testing.T) {
	for name, test := range map[string]struct {
		edit func(*View, *MemberView)
		want string
	}{
		"a dead voter":       {func(_ *View, m *MemberView) { m.Alive = m.ID != "c" }, "unreachable[c]"},
		"an upstream outage": {func(_ *View, m *MemberView) { m.Silent = "error of " + m.ID }, "upstream-down[a b c]"},
		"a shared fault":     {func(_ *View, m *MemberView) { m.Problems.Add(problem.Disk, "low", "") }, "disk[a b c]"},
		"two dead voters":    {func(_ *View, m *MemberView) { m.Alive = m.ID == "a" }, "quorum[b c]"},
		"a broken link": {func(v *View, m *MemberView) {
			v.From, m.Alive = "a", m.ID != "c"
			v.Nodes[0].Problems = problem.List{{Kind: problem.Link, Nodes: []string{"c"}}}
		}, "link[a c]"},
		"a broken link and a dead voter": {func(v *View, m *MemberView) {
			v.From, m.Alive = "a", m.ID != "c"
			v.Nodes[0].Problems = problem.List{{Kind: problem.Link, Nodes: []string{"b"}}}
		}, "unreachable[c]link[a]"},
		"no leader": {func(v *View, m *MemberView) {
			v.Leader, m.Writes, m.ReadOnlyFor = "", "no leader", problem.Quorum
		}, "quorum[]"},
		"only one member misses the leader": {func(v *View, _ *MemberView) {
			v.Nodes[1].Writes, v.Nodes[1].ReadOnlyFor = "no leader", problem.Quorum
		}, "read-only[b]"},
		"no leader and a full disk": {func(v *View, _ *MemberView) {
			v.Leader, v.Nodes[1].Writes = "", "disk full"
		}, "quorum[]read-only[b]"},
		"the observer has lost the leader": {func(v *View, m *MemberView) {
			v.From, v.Leader, m.Writes = "c", "", "ok"
		}, "quorum[]"},
		"the observer's disk has failed": {func(v *View, m *MemberView) {
			v.From, v.Leader, v.DiskFailed, m.Writes = "c", "", true, "ok"
			v.Nodes[2].Writes, v.Nodes[2].CannotWrite = "input/output error", true
		}, "read-only[c]"},
		"the observer's disk and another voter have failed": {func(v *View, m *MemberView) {
			v.From, v.Leader, v.DiskFailed, m.Alive = "c", "", true, m.ID != "a"
			v.Nodes[2].Ready, v.Nodes[2].CannotWrite = "input/output error", true
		}, "not-ready[c]quorum[]unreachable[a]"},
	} {
		t.Run(name, func(t *testing.T) {
			v := View{Leader: "a"}
			for _, id := range []string{"a", "b", "c"} {
				v.Nodes = append(v.Nodes, MemberView{ID: id, Voter: true, Alive: true})
			}
			for i := range v.Nodes {
				test.edit(&v, &v.Nodes[i])
			}

			var got string
			for _, p := range findProblems(v) {
				got += fmt.Sprint(p.Kind, p.Nodes)
			}
			if got != test.want {
				t.Errorf("problems = %s, want %s", got, test.want)
			}
		})
	}
}

func TestLostQuorumIsOneSentenceAndAnAction(t *testing.T) {
	v := View{From: "a", Nodes: []MemberView{
		{ID: "a", Name: "n1", Voter: true, Alive: true},
		{ID: "b", Name: "n2", Voter: true, Error: "10.0.0.2:3001: timed out", publicError: "timed out"},
		{ID: "c", Name: "n3", Voter: true},
	}}

	const want = "n1 cannot commit, because it cannot reach 2 of 3 voters: n2 (timed out), n3; " +
		"start them, check firewalls and the MTU, or see modmirror cluster recover if they are lost permanently"
	if got := strings.Join(findProblems(v).Public().Lines(), "\n"); got != want {
		t.Errorf("clients read %q, want %q", got, want)
	}
}

func TestPublicProblemHidesAddressesAndKeepsAdviceWhole(t *testing.T) {
	for name, test := range map[string]struct {
		err  error
		want string
	}{
		"the survivor refuses an old member": {
			&peer.Refusal{Class: peer.ForeignCluster, By: "10.0.0.1:3001", Text: "n2 was left behind: reset it"},
			"refused by the node at (address): n2 was left behind: reset it",
		},
		"a certificate is refused": {
			peer.Refuse(peer.ForeignCertificate, "issued for: host.example"),
			"refused (foreign-certificate); modmirror cluster status has the reason",
		},
		"the port is closed": {syscall.ECONNREFUSED, "connection refused"},
		"a timeout":          {context.DeadlineExceeded, "timed out"},
		"another error":      {errors.New("host.example"), "modmirror cluster status has the error"},
	} {
		t.Run(name, func(t *testing.T) {
			err := fmt.Errorf("ask 10.0.0.1:3001: %w", test.err)
			m := MemberView{Name: "n1", Error: err.Error(), publicError: publicError(err)}
			p := findProblems(View{Leader: "a", Nodes: []MemberView{m}})[0]

			if got, want := p.Public().String(), "n1 does not respond: "+test.want; got != want {
				t.Errorf("clients read %q, want %q", got, want)
			}
			if got, want := p.String(), "n1 does not respond: "+err.Error(); got != want {
				t.Errorf("operators read %q, want %q", got, want)
			}
		})
	}
}

func TestProblemsHaveNoChainOfDialErrors(t *testing.T) {
	for want, cause := range map[string]error{
		"connection refused":               syscall.ECONNREFUSED,
		"timed out":                        context.DeadlineExceeded,
		"connection closed":                io.EOF,
		"its host name cannot be resolved": &net.DNSError{Name: "n1.example"},
	} {
		err := fmt.Errorf("ask 10.0.0.1:3001: %w", &net.OpError{Op: "dial", Net: "tcp", Err: cause})
		v := View{Leader: "a", Nodes: []MemberView{
			{ID: "b", Name: "n1", Error: err.Error(), networkError: networkError(err)},
			{ID: "a", Name: "n2", Alive: true, Silent: "https://p.example: dial tcp 10.0.0.9:443: connect: no route: unavailable"},
		}}

		want = "n1 does not respond: " + want +
			"\nn2 does not fetch, its upstream is unreachable: cannot connect to the source: no route"
		if got := strings.Join(findProblems(v).Lines(), "\n"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPeersExchangeProblemsInReleasedForm(t *testing.T) {
	var sent Status
	sent.Problems.Add(problem.Disk, "low", "add space")

	const want = `"problems":[{"kind":"disk","text":"low; add space"}]`
	data, err := json.Marshal(sent)
	if err != nil || !strings.Contains(string(data), want) {
		t.Fatalf("status = %s, %v, want it to contain %s", data, err, want)
	}
	if got := ParseStatus(data).(*Status).Problems; got.Index(sent.Problems[0]) != 0 {
		t.Errorf("received %q, want %q", got, sent.Problems)
	}
}
