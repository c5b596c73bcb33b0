package cluster

import (
	"strings"
	"testing"
	"time"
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
		if got := strings.Join(zoneRisks(v), ", "); got != want {
			t.Errorf("%q: %q, want %q", voters, got, want)
		}
		v.Leader = "L"
		if got := strings.Join(problems(v), ", "); got != want {
			t.Errorf("%q: the problems are %q, want %q", voters, got, want)
		}
		v.Wanted = 1
		if got := zoneRisks(v); len(got) > 0 {
			t.Errorf("%q: %q with --voters 1", voters, got)
		}
	}
}

// A catalog time in the future is a problem, unless the difference is small.
func TestClockProblem(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for ahead, want := range map[time.Duration]string{
		-time.Hour:      "",
		maxClockSkew:    "",
		2*time.Hour + 1: "the newest time of the catalog, 2026-01-02T05:04:05Z, is 2h0m0s ahead of this node's clock: set the clocks of all nodes",
	} {
		if got := clockProblem(now.Add(ahead), now); got != want {
			t.Errorf("%v ahead: %q, want %q", ahead, got, want)
		}
	}
}
