package cli

import (
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/report/problem"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// A value that a member has not reported is shown as unknown, never as 0.
func TestPrintUnknown(t *testing.T) {
	m := cluster.MemberView{Seen: time.Now(), Heads: []cluster.Head{{Database: "x", Size: 5}}}
	v := ClusterView{View: cluster.View{At: time.Now()}}
	if got := v.age(m.Scrubbed) + " " + v.Missing(m) + " " + v.trees(m) + " " + v.completeColumn(m.Complete); got != "- 0 5 -" {
		t.Errorf("shown as %q", got)
	}
}

func TestFindMember(t *testing.T) {
	v := cluster.View{Nodes: []cluster.MemberView{{ID: "ABCDEFGH", Name: "one"}, {ID: "ABCDXXXX", Name: "two"}, {ID: "XXXXXXXX", Name: "ABCD"}, {ID: "YYYYYYYY", Name: "ABCDX"}}}
	for who, want := range map[string]string{
		"one":      "ABCDEFGH",
		"ABCDEFGH": "ABCDEFGH",
		"ABCDE":    "ABCDEFGH",
		"ABCD":     "XXXXXXXX", // a matching name wins over an id prefix
		"ABCDX":    "YYYYYYYY",
		"ABCDXX":   "ABCDXXXX",
		"XXX":      "", // too short
		"XXXX":     "XXXXXXXX",
		"none":     "",
		"":         "",
	} {
		m, err := client.FindMember(v, who)
		if m.ID != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v; want %q", who, m.ID, err, want)
		}
	}
	v.Nodes = v.Nodes[:2]
	if _, err := client.FindMember(v, "ABCD"); err == nil || !strings.Contains(err.Error(), "a prefix of 2 ids") {
		t.Errorf("an ambiguous beginning: %v", err)
	}
}

func TestPrintCluster(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	seen, none, some, age := now.Add(-time.Second), int64(0), int64(5_000_000), 7*time.Minute
	v := cluster.View{Cluster: "C", From: "A", At: now, Leader: "A", Term: 7, Seq: 10, Nodes: []cluster.MemberView{
		{ID: "D", Name: "d", Role: config.RoleReplica, Alive: true, Seen: seen, Ready: "ok", Writes: "ok", Seq: 10, Blobs: 10, Address: "d:1", Version: "v2", Roots: cluster.RootsAgree},
		{ID: "E", Name: "e", Role: config.RoleVoter, Demoted: true, Alive: true, Seen: seen, Ready: "ok", Writes: "ok", Seq: 12, Blobs: 12, Address: "e:1", Version: "v2"},
		{ID: "F", Name: "f", Role: config.RoleVoter, Alive: true, Seen: seen, Ready: "full", Address: "f:1", Missing: 3, MissingBytes: &some, MissingFor: &age, Total: 1 << 40, Disk: "full"},
		{ID: "B", Name: "b", Role: config.RoleVoter, Voter: true, Zone: "z2", Address: "b:1", Error: "refused", Seen: time.Unix(1e9, 0)},
		{ID: "A", Name: "a", Role: config.RoleVoter, Voter: true, Zone: "z1", Leader: true, Alive: true, Seen: now, Ready: "ok", Writes: "no room", Seq: 10, Applied: 99, Address: "a:1",
			Blobs: 10, Looked: &some, Missing: 0, MissingBytes: &none, Free: 1 << 30, Total: 1 << 40, Version: "v2", Scrubbed: now.Add(-3 * 24 * time.Hour), Roots: cluster.RootsAgree,
			Heads: []cluster.Head{{Database: "x", Size: 5, Checked: now.Add(-12 * time.Minute)}, {Database: "y", Size: 6}}, WAN: []cluster.Traffic{{From: "z2", To: "z1", Raft: 1000, Control: 2000, Blobs: 3000}}},
		{ID: "C", Name: "c", Role: config.RoleVoter, Voter: true, Zone: "z1", Address: "c:1"},
	}}
	v.Level = replicate.Level{Now: 1, Newest: 2, Waits: []string{"b (v1) supports level 1"}}
	v.Measure(cluster.CommitPoint{Seq: 10, At: now}, func(seq int64) time.Time { return now.Add(time.Duration(seq-10) * time.Hour) })
	var out strings.Builder
	if err := (ClusterView{View: v}).Print(&out); err != nil {
		t.Fatal(err)
	}
	want := `cluster C, term 7, as a sees it
3 voters, 1 alive; the quorum is 2: NO QUORUM, this node cannot commit
feature level 1; 2 is waiting for: b (v1) supports level 1
! a cannot commit, because it cannot reach 2 of 3 voters: c, b (refused); start them, check firewalls and the MTU, or see modmirror cluster recover if they are lost permanently
! f: full
! a takes no new artifacts: no room
zone -: 3 nodes, 3 alive, 0 voters; complete: now, f: through 2026-07-01T01:59:59Z; lacks 0 blobs
zone z1: 2 nodes, 1 alive, 2 voters, leads; complete: now, c: not known; lacks 0 blobs
  from zone z2: 3.0 KB of blobs, 2.0 KB of control, 1.0 KB of raft
zone z2: 1 node, 0 alive, 1 voter; complete: not known; lacks at most 20 blobs
not on every node: at least 3 blobs; not in every zone: at most 20 blobs
ZONE  NAME  ROLE         ADDRESS  APPLIED  LAG  MISSING        COMPLETE              ROOTS  FREE    SCRUBBED  TREE        VERSION  STATE
-     d     replica      d:1      0        0    0              now                   yes    -       -         -           v2       ok
-     e     demoted      e:1      0        0    0              now                   -      -       -         -           v2       ok
-     f     catching up  f:1      0        10   3, 5.0 MB, 7m  2026-07-01T01:59:59Z  -      0 B     -         -           -        full
z1    a     leader       a:1      99       0    0              now                   yes    1.1 GB  3d        5 (12m), 6  v2       serves; no new artifacts: no room
z1    c     voter        c:1      -        -    -              -                     -      -       -         -           -        unreachable
z2    b     voter        b:1      0        10   0              2026-07-01T01:59:59Z  -      -       -         -           -        unreachable since 2001-09-09T01:46:40Z
`
	if got := out.String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}

	t.Run("on a terminal", func(t *testing.T) {
		v := v
		v.Problems = []string{strings.Repeat("a long problem ", 20)}
		for _, brief := range []bool{true, false} {
			var out strings.Builder
			if err := (ClusterView{v, screen{wraps: true, brief: brief}}).Print(&out); err != nil {
				t.Fatal(err)
			}

			wantNarrow(t, out.String())
			wantTexts(t, out.String(), true, "NO QUORUM", "unreachable", "! a long problem", "3, 5.0 MB, 7m")
			wantTexts(t, out.String(), brief, "has 1 problem", "read-only")
			wantTexts(t, out.String(), !brief, "APPLIED", "TREE", "term 7", "zone -", "5 (12m), 6", "unreachable since")
		}
	})

	out.Reset()
	if err := printMembers(&out, v.Nodes); err != nil || !strings.Contains(out.String(), "b     B   voter        z2    b:1\n") {
		t.Errorf("members: %v\n%s", err, out.String())
	}
}

func TestStateOfNodeCountsOnlyItsOwnProblems(t *testing.T) {
	for kind, want := range map[problem.Kind]string{problem.MalwareFetched: "ok", problem.Disk: "serves; 1 problem"} {
		m := cluster.MemberView{Alive: true, Problems: problem.List{{Kind: kind}}}
		if got := (ClusterView{}).state(m); got != want {
			t.Errorf("with the problem %s, got %q, want %q", kind, got, want)
		}
	}
}
