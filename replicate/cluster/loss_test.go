package cluster

import (
	"testing"
	"time"
)

func TestQuorumLoss(t *testing.T) {
	const election = 5 * time.Second
	now := time.Now()
	ago := func(seconds int) time.Time { return now.Add(-time.Duration(seconds) * time.Second) }
	silent := func(f *fakeCluster, i, seconds int) { f.seen[i].Healthy, f.seen[i].Since = false, ago(seconds) }
	commits := func(f *fakeCluster, i int) { f.seen[i].Parsed.(*Status).Writes = "ok" }

	// There are five voters: a1 to a4, and this node. a1 is the leader that Raft knows, or knew.
	for _, tt := range []struct {
		name       string
		leaderLost time.Time
		change     func(*fakeCluster)
		want       QuorumLoss
	}{
		{"healthy", time.Time{}, func(*fakeCluster) {}, QuorumLoss{}},
		{"a minority is down", time.Time{}, func(f *fakeCluster) { silent(f, 1, 60); silent(f, 2, 60) }, QuorumLoss{}},
		{"the leader has just died", time.Time{}, func(f *fakeCluster) { silent(f, 0, 1); commits(f, 1) }, QuorumLoss{}},
		{"an election, with an outdated status", ago(2), func(f *fakeCluster) { commits(f, 1) }, QuorumLoss{Since: ago(2)}},
		{"no node has a leader", ago(60), func(*fakeCluster) {}, QuorumLoss{Since: ago(60)}},
		{"no other machine reacts", ago(4), func(f *fakeCluster) {
			f.seen = f.seen[:4]
			for i := range 4 {
				silent(f, i, 3)
				f.seen[i].NoRoute = true
			}
		}, QuorumLoss{ago(4), true}},
		{"all other nodes hang or have stopped", ago(60), func(f *fakeCluster) {
			for i := range 4 {
				commits(f, i)
				silent(f, i, 58)
			}
		}, QuorumLoss{Since: ago(60)}},
		{"a partition has just ended", ago(20), func(f *fakeCluster) { commits(f, 1); f.seen[1].Since = ago(1) }, QuorumLoss{Since: ago(20)}},
		{"only this node hears no leader", ago(10), func(f *fakeCluster) { commits(f, 1) }, QuorumLoss{ago(10), true}},
		{"it cannot dial the leader", time.Time{}, func(f *fakeCluster) { silent(f, 0, 9); f.seen[0].OneWay = true }, QuorumLoss{ago(9), true}},
		{"it reaches only the leader", time.Time{}, func(f *fakeCluster) {
			commits(f, 0)
			silent(f, 1, 10)
			silent(f, 2, 90)
			silent(f, 3, 30)
		}, QuorumLoss{ago(10), true}},
	} {
		f := &fakeCluster{}
		for i, id := range []string{"a1", "a2", "a3", "a4", "self"} {
			f.add(id, 0, Status{})
			f.rows[i].Voter, f.seen[i].At, f.seen[i].Since = true, now, ago(3600)
		}
		f.rows[0].Leader, f.seen = tt.leaderLost.IsZero(), f.seen[:4]
		tt.change(f)

		if got := f.members().quorumLoss(tt.leaderLost, election); got != tt.want {
			t.Errorf("%s: quorumLoss = %+v, want %+v", tt.name, got, tt.want)
		}
	}
}
