package cluster

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"
)

// A node's completeness follows from its status and the leader's commit point. It is never overstated.
func TestMeasure(t *testing.T) {
	at := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	dated := func(seq int64) time.Time { // the times of ten changes, one per hour
		if seq < 0 || seq >= 10 {
			return time.Time{}
		}
		return at.Add(time.Duration(seq-10) * time.Hour)
	}
	undated := func(int64) time.Time { return time.Time{} }
	before := func(seq int64) time.Time { return dated(seq).Add(-time.Microsecond) }
	for name, test := range map[string]struct {
		point  CommitPoint
		timeAt func(int64) time.Time
		member MemberView
		lag    int64 // -1: not known
		want   time.Time
	}{
		"all is here":                       {CommitPoint{10, at}, dated, MemberView{Seq: 10, Blobs: 10}, 0, at},
		"more than the leader had":          {CommitPoint{8, at}, dated, MemberView{Seq: 10, Blobs: 10}, 0, at},
		"it is behind":                      {CommitPoint{10, at}, dated, MemberView{Seq: 7, Blobs: 7}, 3, before(7)},
		"it is one change behind":           {CommitPoint{10, at}, dated, MemberView{Seq: 9, Blobs: 9}, 1, before(9)},
		"a blob is missing":                 {CommitPoint{10, at}, dated, MemberView{Seq: 10, Blobs: 4, Missing: 1}, 0, before(4)},
		"nothing is here":                   {CommitPoint{10, at}, dated, MemberView{}, 10, before(0)},
		"no leader was ever known":          {CommitPoint{}, dated, MemberView{Seq: 10, Blobs: 10}, 0, dated(9)},
		"the same, and it is behind":        {CommitPoint{}, dated, MemberView{Seq: 7, Blobs: 7}, 3, before(7)},
		"who looks is behind the leader":    {CommitPoint{20, at}, dated, MemberView{Seq: 10, Blobs: 10}, 10, dated(9)},
		"who looks knows less than it":      {CommitPoint{20, at}, dated, MemberView{Seq: 15, Blobs: 15}, 5, dated(9)},
		"changes have no times":             {CommitPoint{10, at}, undated, MemberView{Seq: 7, Blobs: 7}, 3, time.Time{}},
		"the same, and all is here":         {CommitPoint{10, at}, undated, MemberView{Seq: 10, Blobs: 10}, 0, at},
		"it holds something else":           {CommitPoint{10, at}, dated, MemberView{Seq: 10, Blobs: 10, Roots: RootsDiffer}, 0, time.Time{}},
		"its tiles are of no account":       {CommitPoint{10, at}, dated, MemberView{Seq: 10, Blobs: 12}, 0, at},
		"it does not answer, and was whole": {CommitPoint{10, at}, dated, MemberView{Seq: 10, Blobs: 10, Error: "gone"}, 0, at},
	} {
		m := test.member
		m.Seen, m.Alive = at.Add(-time.Second), m.Error == ""
		v := View{Seq: 10, Nodes: []MemberView{m, {Name: "silent"}}}
		v.Measure(test.point, test.timeAt)
		got := v.Nodes[0]
		if got.Lag == nil || *got.Lag != test.lag || !got.Complete.Equal(test.want) {
			t.Errorf("%s: lag %v, complete through %v, want %d, %v", name, showLag(got), got.Complete, test.lag, test.want)
		}
		if silent := v.Nodes[1]; silent.Lag != nil || !silent.Complete.IsZero() {
			t.Errorf("%s: a node that said nothing has the lag %s, and is complete through %v", name, showLag(silent), silent.Complete)
		}
	}
}

func showLag(m MemberView) string {
	if m.Lag == nil {
		return "nil"
	}
	return fmt.Sprint(*m.Lag)
}

// A leader's commit point is one lease older than the request. A node that is not in office or has no lease
// gives no commit point.
func TestCommitPointOfALeader(t *testing.T) {
	asked := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	for _, test := range []struct {
		says string
		want CommitPoint
	}{
		{`{"seq": 7, "inOffice": true, "lease": 500000000}`, CommitPoint{7, asked.Add(-500 * time.Millisecond)}},
		{`{"seq": 7, "inOffice": true}`, CommitPoint{}},
		{`{"seq": 7, "inOffice": true, "lease": -500000000}`, CommitPoint{}},
		{`{"seq": 7, "lease": 500000000}`, CommitPoint{}},
	} {
		var s Status
		if err := json.Unmarshal([]byte(test.says), &s); err != nil {
			t.Fatal(err)
		}
		if got := s.commitPoint(asked); got != test.want {
			t.Errorf("%s: %v, want %v", test.says, got, test.want)
		}
	}
}

// Until a leader has answered, the lag is measured against the most advanced member.
func TestMeasureWithoutLeader(t *testing.T) {
	seen := time.Now()
	v := View{Seq: 3, Nodes: []MemberView{{Seq: 3, Seen: seen, Alive: true}, {Seq: 9, Seen: seen, Alive: true}, {Seq: 99, Seen: seen}}}
	v.Measure(CommitPoint{}, func(int64) time.Time { return time.Time{} })
	if v.Committed != 9 || *v.Nodes[0].Lag != 6 {
		t.Errorf("%d leaves are committed, and this node is %s behind", v.Committed, showLag(v.Nodes[0]))
	}
	v.Measure(CommitPoint{3, seen}, func(int64) time.Time { return time.Time{} })
	if v.Committed != 3 || *v.Nodes[0].Lag != 0 {
		t.Errorf("the leader has 3 leaves; committed are %d, and this node is %s behind", v.Committed, showLag(v.Nodes[0]))
	}
}

// The number of under-replicated blobs is exact if possible, else a range, or unknown without a
// status.
func TestUnderReplicated(t *testing.T) {
	seen, looked := time.Now(), int64(10)
	member := func(zone string, missing int, looked *int64) MemberView {
		return MemberView{Zone: zone, Seen: seen, Seq: 10, Blobs: 8, Missing: missing, Looked: looked}
	}
	for name, test := range map[string]struct {
		nodes          []MemberView
		members, zones string
	}{
		"none":                     {[]MemberView{member("a", 0, &looked), member("b", 0, &looked)}, "0 blobs", "0 blobs"},
		"one node lacks some":      {[]MemberView{member("a", 0, &looked), member("b", 3, &looked)}, "3 blobs", "3 blobs"},
		"another has them there":   {[]MemberView{member("a", 0, &looked), member("b", 3, &looked), member("b", 0, &looked)}, "3 blobs", "0 blobs"},
		"two lack some":            {[]MemberView{member("a", 2, &looked), member("b", 3, &looked)}, "3 to 5 blobs", "3 to 5 blobs"},
		"both of a zone":           {[]MemberView{member("a", 0, &looked), member("b", 3, &looked), member("b", 2, &looked)}, "3 to 5 blobs", "at most 2 blobs"},
		"one has not looked":       {[]MemberView{member("a", 0, &looked), member("b", 0, nil)}, "at most 4 blobs", "at most 4 blobs"},
		"one has not said":         {[]MemberView{member("a", 0, &looked), member("b", 1, &looked), {Zone: "b"}}, "at least 1 blob", "at most 1 blob"},
		"nobody of a zone has":     {[]MemberView{member("a", 0, &looked), {Zone: "b"}}, "an unknown number of blobs", "an unknown number of blobs"},
		"an older version has all": {[]MemberView{{Zone: "a", Seen: seen, Seq: 10, Blobs: 10}}, "0 blobs", "0 blobs"},
	} {
		v := View{Seq: 10, Committed: 10, Nodes: test.nodes}
		v.sumZones()
		if got := v.UnderReplicated.Members.String(); got != test.members {
			t.Errorf("%s: not on every node: %s, want %s", name, got, test.members)
		}
		if got := v.UnderReplicated.Zones.String(); got != test.zones {
			t.Errorf("%s: not in every zone: %s, want %s", name, got, test.zones)
		}
	}
}

// A zone is as complete as its most complete reachable member. It also reports its least complete
// member, reachable or not.
func TestZoneIsItsBest(t *testing.T) {
	at := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	lag := func(n int64) *int64 { return &n }
	v := View{Nodes: []MemberView{
		{Name: "a", Zone: "z", Alive: true, Voter: true, Leader: true, Complete: at.Add(-time.Minute), Lag: lag(5), Seen: at, WAN: []Traffic{{"y", "z", 1, 2, 3}}},
		{Name: "b", Zone: "z", Alive: true, Voter: true, Complete: at.Add(-time.Second), Lag: lag(1), Seen: at, WAN: []Traffic{{"y", "z", 10, 20, 30}, {"x", "z", 1, 1, 1}}},
		{Name: "c", Zone: "z", Complete: at.Add(-time.Hour), Lag: lag(9), Seen: at},
		{Name: "d", Zone: "z", Complete: at, Lag: lag(0), Seen: at, Error: "gone"},
		{Name: "e", Zone: "y", Alive: true, Complete: at, Lag: lag(0), Seen: at},
	}}
	v.sumZones()
	if len(v.Zones) != 2 || v.Zones[0].Zone != "y" {
		t.Fatalf("zones %+v", v.Zones)
	}
	z := v.Zones[1]
	if z.Nodes != 4 || z.Alive != 2 || z.Voters != 2 || !z.Leads || v.Zones[0].Leads {
		t.Errorf("the zone is %+v", z)
	}
	if !z.Complete.Equal(at.Add(-time.Second)) || z.CompleteNode != "b" || *z.Lag != 1 || !z.Least.Equal(at.Add(-time.Hour)) || z.LeastNode != "c" {
		t.Errorf("complete through %v (%s), lag %d, least %v (%s)", z.Complete, z.CompleteNode, *z.Lag, z.Least, z.LeastNode)
	}
	if got, want := fmt.Sprint(v.WAN), "[{x z 1 1 1} {y z 11 22 33}]"; got != want {
		t.Errorf("WAN %s, want %s", got, want)
	}
}

// Fields that an older release omits are unknown, not 0.
func TestOlderStatus(t *testing.T) {
	const said = `{"id":"B","name":"b","seq":10,"blobs":10,"missing":0,"freeBytes":7,"heads":[{"database":"x","treeSize":5}],"ready":"ok","writes":"ok","root":"","proves":10}`
	var s Status
	if err := json.Unmarshal([]byte(said), &s); err != nil {
		t.Fatal(err)
	}
	m := s.MemberView
	if m.MissingBytes != nil || m.MissingFor != nil || m.Looked != nil || m.LeaderChanges != nil || m.Unhealed != nil || m.Total != 0 || m.Disk != "" || !m.Scrubbed.IsZero() || m.WAN != nil || s.ActiveLeader {
		t.Errorf("read as %+v", m)
	}
}
