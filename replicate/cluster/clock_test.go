package cluster

import (
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

func TestOneWrongClockIsOutvoted(t *testing.T) {
	const h = time.Hour
	type offsets = []time.Duration
	local := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	clocks := func(all offsets) (times []time.Time) {
		for _, d := range all {
			times = append(times, local.Add(d))
		}
		return times
	}

	for name, test := range map[string]struct {
		reachable, unreachable offsets
		catalog, want          time.Duration
	}{
		"a single node":                  {catalog: 9 * h},
		"a peer is behind":               {reachable: offsets{-time.Second, -9 * h}},
		"a peer is ahead":                {reachable: offsets{9 * h, 0}},
		"this node is ahead":             {reachable: offsets{-9 * h, -9 * h}, want: -9 * h},
		"this node is behind":            {reachable: offsets{9 * h, 9 * h}, want: 9 * h},
		"the only peer is ahead":         {reachable: offsets{9 * h}},
		"ahead of the only peer":         {reachable: offsets{-9 * h}, catalog: -10 * h, want: -9 * h},
		"the catalog breaks a tie":       {reachable: offsets{-9 * h}, catalog: -h},
		"a stopped peer breaks a tie":    {reachable: offsets{9 * h}, unreachable: offsets{9 * h}, want: 9 * h},
		"a stopped peer makes a tie":     {unreachable: offsets{-9 * h}, catalog: -10 * h, want: -9 * h},
		"a stopped peer is behind":       {unreachable: offsets{-9 * h}, catalog: -h},
		"stopped peers outvote no group": {reachable: offsets{0, 0}, unreachable: offsets{h, h, h, h}},
	} {
		t.Run(name, func(t *testing.T) {
			var c Clock
			c.newestStamp.Store(local.Add(test.catalog).UnixMicro())

			if got := c.vote(local, clocks(test.reachable), clocks(test.unreachable)).Sub(local); got != test.want {
				t.Errorf("the cluster time is %v after the local clock, want %v", got, test.want)
			}
		})
	}
}

// On a lossy link, Raft can commit with a voter whose last poll has failed.
func TestWrongClockIsNotConfirmedAfterMissedPoll(t *testing.T) {
	f := &fakeCluster{rows: []catalog.Peer{{ID: "self"}, {ID: "never heard"}}}
	f.add("heard once", 0, Status{Now: time.Now()})
	f.seen[0].Healthy = false
	for i := range f.rows {
		f.rows[i].Voter = true
	}

	m := f.members()
	m.Clock.Wall = func() time.Time { return time.Now().Add(8 * time.Hour) }

	if now, ok := m.ConfirmedNow(); !ok || time.Since(now).Abs() > artifact.MaxClockSkew {
		t.Errorf("ConfirmedNow() = %v, %v, want the peer's time %v", now, ok, time.Now().UTC())
	}
}
