package replicate

import (
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/mirrortest/poll"
)

// healthTable is a Monitor whose peers have the stored health, by id.
type healthTable struct {
	noMonitor
	peers atomic.Pointer[map[string]Health]
}

func (m *healthTable) Health(id string) Health {
	if peers := m.peers.Load(); peers != nil {
		return (*peers)[id]
	}
	return m.noMonitor.Health(id)
}

// A follower among five voters judges the quorum by its polls. A nonvoter that responds does not
// count.
func TestVoterHealth(t *testing.T) {
	simulate(t, func(t *testing.T) {
		monitor := new(healthTable)
		c := &cluster{t: t, net: newNetwork(t), config: func(_ int, conf *Config) { conf.Monitor = monitor }}
		c.grow(5)
		c.join(c.add(), false)
		self := c.nodes[4]

		now := time.Now()
		ago := func(seconds time.Duration) time.Time { return now.Add(-seconds * time.Second) }
		down := func(seconds time.Duration) Health { return Health{Since: ago(seconds)} }
		up, unknown := Health{Responding: true, Since: ago(3600)}, Health{Unknown: true}
		var never time.Time

		for _, test := range []struct {
			name            string
			others          [4]Health // the first is the leader
			available, lost bool
			lostAt          time.Time
		}{
			{"all respond", [4]Health{up, up, up, up}, true, false, never},
			{"a minority is down", [4]Health{up, down(60), down(60), up}, true, false, never},
			{"the leader has just died", [4]Health{down(1), up, up, up}, true, false, never},
			{"only the leader responds", [4]Health{up, down(10), down(90), down(30)}, false, true, ago(10)},
			{"no peer responds", [4]Health{down(5), down(10), down(90), down(30)}, false, true, ago(10)},
			{"it cannot dial the leader", [4]Health{{OneWay: true, Since: ago(9)}, up, up, up}, true, false, ago(9)},
			{"no peer was polled", [4]Health{unknown, unknown, unknown, unknown}, false, false, never},
			{"an unpolled peer decides", [4]Health{up, unknown, down(10), down(20)}, false, false, never},
			{"a quorum without the unpolled", [4]Health{up, up, unknown, unknown}, true, false, never},
			{"too few even with the unpolled", [4]Health{unknown, down(10), down(20), down(30)}, false, true, ago(10)},
		} {
			peers := map[string]Health{self.ID(): unknown, c.nodes[5].ID(): up}
			for i, h := range test.others {
				peers[c.nodes[i].ID()] = h
			}
			monitor.peers.Store(&peers)

			if q := self.Quorum(); q.IsAvailable() != test.available || q.IsLost() != test.lost {
				t.Errorf("%s: available %v, lost %v; want %v, %v",
					test.name, q.IsAvailable(), q.IsLost(), test.available, test.lost)
			}
			if got := self.QuorumLost(); !got.Equal(test.lostAt) {
				t.Errorf("%s: QuorumLost = %v, want %v", test.name, got, test.lostAt)
			}
		}

		monitor.peers.Store(nil)
		c.host(4).partition(true)
		poll.WaitFor(t, "loss of the leader", func() bool { return !self.LeaderLost().IsZero() })
		if got, want := self.QuorumLost(), self.LeaderLost(); !got.Equal(want) {
			t.Errorf("without a leader: QuorumLost = %v, want %v", got, want)
		}
	})
}
