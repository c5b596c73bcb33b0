//go:build wan

package wan

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/replicate/replicatetest/wannet"
)

// Under any fault of the network between zones, no committed artifact is lost or conflicts with
// another. Every node serves its stored modules. The leader changes no more often than the network
// does.
func TestWANBadWeather(t *testing.T) {
	s := newWANRun(t, 62)
	s.begin()
	for _, n := range s.Nodes {
		s.mustPublish(time.Minute, n, s.new(50<<10))
	}
	s.waitSameCatalog(time.Minute)
	for _, tt := range []struct {
		name  string
		lasts time.Duration
		few   int // allowed changes of the leader
		begin func(lead string)
		turn  func(lead string, i int) // called every 10 s
		least int                      // minimum of committed versions, in zones with a quorum
		deaf  bool                     // the former leader's zone is practically cut off
	}{
		{name: "nothing arrives from the leader's zone", lasts: 25 * time.Second, few: 3, deaf: true, least: 3, begin: func(lead string) {
			for _, z := range s.otherZones(lead) {
				s.net.Set(lead, z, wannet.Policy{Block: true})
			}
		}},
		{name: "nothing arrives in the leader's zone", lasts: 25 * time.Second, few: 3, deaf: true, least: 3, begin: func(lead string) {
			for _, z := range s.otherZones(lead) {
				s.net.Set(z, lead, wannet.Policy{Block: true})
			}
		}},
		{name: "30 percent of all packets are lost", lasts: 40 * time.Second, few: 3, least: 1, begin: func(string) {
			bad := farAway
			bad.Loss = 0.3
			s.between(bad)
		}},
		{name: "200 ms of jitter", lasts: 30 * time.Second, few: 2, least: 3, begin: func(string) {
			bad := farAway
			bad.Jitter = 200 * time.Millisecond
			s.between(bad)
		}},
		{name: "a zone that flaps", lasts: 2 * time.Minute, few: 12, deaf: true, least: 20, turn: func(lead string, i int) {
			if i%2 == 0 {
				s.cutOff(lead)
			} else {
				s.calmWeather()
			}
		}},
	} {
		if !t.Run(tt.name, func(t *testing.T) {
			defer s.in(t)()
			lead, term := s.waitLeader(s.Nodes)
			zone, elected := s.zoneOf[lead], s.elected()
			l := s.live(s.paths(), s.zones...)
			if tt.begin != nil {
				tt.begin(zone)
			}
			s.pass(tt.lasts, func(i int) {
				if tt.turn != nil {
					tt.turn(zone, i)
				}
			})
			made := l.end(t)
			s.calmWeather()
			t.Logf("all are the same %v after it", s.waitSameCatalog(2*time.Minute).Round(time.Millisecond))
			if tt.deaf {
				delete(made, zone)
			}
			if sum := made["z1"] + made["z2"] + made["z3"]; sum < tt.least {
				t.Errorf("%d new versions were committed, want %d at least", sum, tt.least)
			}
			s.calm(term, elected, tt.few)
			s.kept()
		}) {
			return // later cases would fail for the same reason
		}
	}
	s.stopAndFsck(t)
}

// With the default timeouts, a bad link may cause elections, but every build of a new version passes.
func TestWANBadLinksFailNoBuild(t *testing.T) {
	s := &wanRun{wanSite: newDefaultSite(t, 63)}
	s.begin()

	t.Run("30 percent of all packets are lost", func(t *testing.T) {
		bad := farAway
		bad.Loss = 0.3
		s.buildDuring(t, time.Minute, func(int) { s.between(bad) })
	})
	t.Run("the leader's zone flaps", func(t *testing.T) {
		lead, _ := s.waitLeader(s.Nodes)
		s.buildDuring(t, time.Minute, func(i int) {
			if i%2 == 0 {
				s.cutOff(s.zoneOf[lead])
			} else {
				s.calmWeather()
			}
		})
	})
}

// buildDuring runs builds through every node, and calls turn every ten seconds to set the faults.
func (s *wanRun) buildDuring(t *testing.T, lasts time.Duration, turn func(i int)) {
	defer s.in(t)()
	term := s.term()

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var builds atomic.Int64
	for _, n := range s.Nodes {
		clients.Go(func() {
			for ok := true; ok; ok = task.Sleep(ctx, time.Second) {
				m, _ := s.fresh(50 << 10)
				if err := s.clientIn(s.zoneOf[n], n.URL, m); err != nil {
					t.Errorf("a build through %s: %v", n.Name, err)
				}
				builds.Add(1)
			}
		})
	}

	s.pass(lasts, turn)
	stop()
	s.calmWeather()
	clients.Wait()

	s.waitSameCatalog(2 * time.Minute)
	t.Logf("%d builds, %d elections", builds.Load(), s.term()-term)
}
