package replicate

import (
	"slices"
	"testing"
	"time"
)

func TestFailoverIsReportedBeforeOwnTimeout(t *testing.T) {
	simulate(t, func(t *testing.T) {
		reported := make(chan string, 1)
		c := newCluster(t, 3)
		c.config = func(_ int, conf *Config) {
			conf.HeartbeatTimeout += conf.HeartbeatTimeout / 2
			conf.OnFailover = func(id string) { reported <- id }
		}
		c.join(c.add(), false)

		c.host(slices.Index(c.nodes, c.leader())).partition(true)
		select {
		case <-reported:
		case <-time.After(longEnough):
			t.Error("the nonvoter does not report the failover")
		}
	})
}

func TestCommitsResumeOneTimeoutAfterLeaderFails(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const trip = 80 * time.Millisecond
		c := newDistantCluster(t)
		c.net.way = func() time.Duration { return trip / 2 }
		c.config = func(_ int, conf *Config) {
			conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = 0, 0, 0 // the defaults
		}
		c.grow(3)

		for range 3 {
			old := slices.Index(c.nodes, c.leader())
			time.Sleep(time.Second) // simulated time
			c.host(old).partition(true)

			// The round trips are the pre-vote, the vote, the term's first entry, and two for this write.
			begin, limit := time.Now(), time.Second+5*trip
			err := c.nodes[(old+1)%3].Proposer.Audit(t.Context(), someAudit())
			if took := time.Since(begin); err != nil || took > limit {
				t.Errorf("a write ends after %v with the error %v, want a commit within %v", took, err, limit)
			}

			c.host(old).partition(false)
			c.same()
		}
	})
}
