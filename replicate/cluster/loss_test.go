package cluster

import (
	"testing"
	"time"
)

func TestQuorumLoss(t *testing.T) {
	now := time.Now()
	ago := func(seconds int) time.Time { return now.Add(-time.Duration(seconds) * time.Second) }
	silent := func(f *fakeCluster, i, seconds int) { f.seen[i].Healthy, f.seen[i].Since = false, ago(seconds) }

	// There are five voters: a1 to a4, and this node. a1 is the leader that Raft knows, or knew.
	for _, tt := range []struct {
		name       string
		leaderLost time.Time
		change     func(*fakeCluster)
		want       time.Time
	}{
		{"healthy", time.Time{}, func(*fakeCluster) {}, time.Time{}},
		{"a minority is down", time.Time{}, func(f *fakeCluster) { silent(f, 1, 60); silent(f, 2, 60) }, time.Time{}},
		{"the leader has just died", time.Time{}, func(f *fakeCluster) { silent(f, 0, 1) }, time.Time{}},
		{"it has no leader", ago(60), func(*fakeCluster) {}, ago(60)},
		{"it cannot dial the leader", time.Time{}, func(f *fakeCluster) { silent(f, 0, 9); f.seen[0].OneWay = true }, ago(9)},
		{"it reaches only the leader", time.Time{}, func(f *fakeCluster) {
			silent(f, 1, 10)
			silent(f, 2, 90)
			silent(f, 3, 30)
		}, ago(10)},
	} {
		f := &fakeCluster{}
		for i, id := range []string{"a1", "a2", "a3", "a4", "self"} {
			f.add(id, 0, Status{})
			f.rows[i].Voter, f.seen[i].At, f.seen[i].Since = true, now, ago(3600)
		}
		f.rows[0].Leader, f.seen = tt.leaderLost.IsZero(), f.seen[:4]
		tt.change(f)

		if got := f.members().quorumLost(tt.leaderLost); !got.Equal(tt.want) {
			t.Errorf("%s: quorumLost = %v, want %v", tt.name, got, tt.want)
		}
	}
}
