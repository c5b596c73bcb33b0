package replicate

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

const (
	previousLevel = catalog.NewestLevel - 1

	day  = 24 * time.Hour
	year = 365 * day
)

// TestMain gives the level below the newest a rollback window, which it may lack in the product.
func TestMain(m *testing.M) {
	catalog.RollbackLevel = previousLevel
	m.Run()
}

// upgradeSite is a cluster whose nodes can change their release, and whose cluster time can step.
type upgradeSite struct {
	*cluster
	release     int // the level of the nodes that are opened next
	offset      atomic.Int64
	unconfirmed atomic.Bool
	tick        time.Duration
}

func newUpgradeSite(t *testing.T, size, level int) *upgradeSite {
	t.Helper()
	s := &upgradeSite{cluster: &cluster{t: t, net: newNetwork(t)}, release: level, tick: time.Second}
	if size == 1 { // it sleeps through whole weeks
		s.tick = 5 * time.Minute
	}

	s.config = func(_ int, c *Config) {
		c.level, c.reconcileInterval, c.HeartbeatTimeout = s.release, s.tick, s.tick
		c.Now = func() (time.Time, bool) { return s.now(), !s.unconfirmed.Load() }
	}
	s.grow(size)
	s.registered(0)
	return s
}

func (s *upgradeSite) now() time.Time { return time.Now().Add(time.Duration(s.offset.Load())) }

func (s *upgradeSite) settle() {
	s.leader()
	time.Sleep(2 * s.tick)
}

func (s *upgradeSite) stepClock(d time.Duration) {
	s.offset.Add(int64(d))
	s.settle()
}

// restart stops the given nodes together, and starts them with a release.
func (s *upgradeSite) restart(release int, nodes ...int) {
	s.t.Helper()
	s.release = release
	for _, i := range nodes {
		s.close(i)
	}
	for _, i := range nodes {
		s.open(i)
	}

	for _, i := range nodes {
		s.registered(i)
	}
	s.settle()
}

func (s *upgradeSite) wantLevel(want int) Level {
	s.t.Helper()
	got, err := s.nodes[0].Levels.Level(s.t.Context())
	if err != nil || got.Now != want || want == got.Newest && got.Rollback != nil {
		s.t.Fatalf("Level = %+v, %v; want level %d", got, err, want)
	}
	return got
}

// wantWindow checks that the rollback window has the given time left, and returns its end.
func (s *upgradeSite) wantWindow(left time.Duration) time.Time {
	s.t.Helper()
	got, want := s.wantLevel(previousLevel), s.now().Add(left)
	if got.Rollback == nil || got.Rollback.Until.Sub(want).Abs() > time.Hour || got.Rising || len(got.Waits) > 0 {
		s.t.Fatalf("Level = %+v, want a rollback until about %v, and nothing else to wait for", got, want)
	}
	return got.Rollback.Until
}

func (s *upgradeSite) wantFinalizedBy(actor string) {
	s.t.Helper()
	filter := catalog.AuditFilter{Action: catalog.ActionFinalize, Limit: 9}
	got, err := s.nodes[0].Catalog.SearchAudits(s.t.Context(), filter)
	if err != nil || len(got) != 1 || got[0].Actor != actor {
		s.t.Errorf("audit log: got %+v, %v; want one entry by %s", got, err, actor)
	}
}

func TestLevelStaysForAWeekAfterTheLastUpgrade(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newUpgradeSite(t, 3, previousLevel)
		s.restart(catalog.NewestLevel, 0, 1)
		s.stepClock(30 * day)
		s.restart(catalog.NewestLevel, 2)
		end := s.wantWindow(7 * day)

		s.stepClock(3 * day)
		s.restart(catalog.NewestLevel, 0, 1, 2)
		s.lead("transfer", func(lead *Node) error { return lead.Handover.Transfer(t.Context(), "") })
		s.settle()
		if got := s.wantWindow(4 * day); !got.Equal(end) {
			t.Errorf("after restarts and elections, the window ends at %v, want %v", got, end)
		}

		s.stepClock(end.Sub(s.now()) - time.Minute)
		s.wantLevel(previousLevel)
		s.stepClock(time.Minute)
		s.wantLevel(catalog.NewestLevel)
		s.wantFinalizedBy("node " + s.leader().Proposer.name)
	})
}

func TestNewMemberDoesNotPostponeTheLevel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newUpgradeSite(t, 3, previousLevel)
		s.restart(catalog.NewestLevel, 0, 1, 2)
		s.stepClock(3 * day)

		// The member takes a while to start, as one does that first receives a snapshot.
		i := s.add()
		id, err := Identify(s.dirs[i])
		if err != nil {
			t.Fatal(err)
		}
		s.lead("join", func(lead *Node) error {
			return lead.Membership.Join(t.Context(), Member{ID: id.Node, Address: s.addr(i)})
		})
		s.settle()
		s.open(i)
		s.registered(i)

		s.settle()
		s.wantWindow(4 * day)
	})
}

func TestLevelWithoutAWindowRisesAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newUpgradeSite(t, 3, previousLevel-1)
		s.restart(catalog.NewestLevel, 0, 1, 2)
		s.wantLevel(catalog.NewestLevel)
	})
}

func TestSecondUpgradeGetsAFullWeek(t *testing.T) {
	for name, nodes := range map[string][]int{"a single node": {0}, "three nodes": {0, 1, 2}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				s := newUpgradeSite(t, len(nodes), previousLevel)

				// The previous release leaves the start of the first window in the catalog.
				if err := s.leader().Proposer.commit(t.Context(), catalog.SetRollbackStart(s.now())); err != nil {
					t.Fatal(err)
				}
				s.stepClock(30 * day)

				s.restart(catalog.NewestLevel, nodes...)
				s.wantWindow(7 * day)
			})
		})
	}
}

func TestRemovalOfTheLastOldNodeStartsTheWeek(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newUpgradeSite(t, 4, previousLevel)
		old := s.nodes[3].ID()
		s.close(3)
		s.restart(catalog.NewestLevel, 0, 1, 2)

		// A leader of the previous release has left the start of an earlier window.
		if err := s.leader().Proposer.commit(t.Context(), catalog.SetRollbackStart(s.now())); err != nil {
			t.Fatal(err)
		}
		s.stepClock(30 * day)

		s.lead("remove", func(lead *Node) error { return lead.Membership.Remove(t.Context(), old) })
		s.settle()
		s.wantWindow(7 * day)
	})
}

func TestUnconfirmedClockDoesNotEndTheWeek(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newUpgradeSite(t, 3, previousLevel)
		s.restart(catalog.NewestLevel, 0, 1, 2)

		s.unconfirmed.Store(true)
		s.stepClock(year)
		s.wantLevel(previousLevel)
	})
}

func TestWrongClockOfSingleNodeDoesNotMoveTheEnd(t *testing.T) {
	for name, tt := range map[string]struct{ atUpgrade, later time.Duration }{
		"right":                 {},
		"jumps ahead":           {later: year},
		"jumps back":            {later: -year},
		"ahead at the upgrade":  {atUpgrade: year},
		"behind at the upgrade": {atUpgrade: -year},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				s := newUpgradeSite(t, 1, previousLevel)
				s.publish("example.com/a", "v1.0.0")
				s.stepClock(tt.atUpgrade)
				s.restart(catalog.NewestLevel, 0)

				for _, step := range []time.Duration{tt.later, -tt.later - tt.atUpgrade} {
					s.stepClock(step)
					if err := s.nodes[0].Proposer.CorrectStamps(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				s.wantWindow(7 * day)

				s.close(0)
				time.Sleep(7*day - time.Hour)
				s.open(0)
				s.settle()
				s.wantLevel(previousLevel)

				time.Sleep(time.Hour)
				s.wantLevel(catalog.NewestLevel)
			})
		})
	}
}

func TestRestoreAndRecoveryKeepTheRollbackPossible(t *testing.T) {
	for name, replace := range map[string]func(*testing.T, *upgradeSite){
		"recovery": func(t *testing.T, s *upgradeSite) {
			s.close(0)
			recoverIn(t, s.dirs[0])
		},
		"restore": func(t *testing.T, s *upgradeSite) {
			s.dirs[0] = t.TempDir()
			if err := NoteRestore(s.dirs[0], nil); err != nil {
				t.Fatal(err)
			}
			path := saved(t, s.nodes[0].dir.catalog, s.dirs[0])
			s.close(0)

			lost := catalog.Pin{Module: module.Version{Path: "corp.example/a", Version: "v1.0.0"}}
			if err := catalog.AddPins(path, []catalog.Pin{lost}); err != nil {
				t.Fatal(err)
			}
			if _, err := Refound(s.dirs[0], path); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				s := newUpgradeSite(t, 2, previousLevel)
				s.restart(catalog.NewestLevel, 0, 1)
				s.close(1)

				replace(t, s)
				time.Sleep(30 * day)
				s.open(0)
				s.settle()
				s.wantWindow(7 * day)
			})
		})
	}
}

func TestFinalizeEndsTheWeek(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newUpgradeSite(t, 3, previousLevel)
		s.restart(catalog.NewestLevel, 0, 1)
		n, ctx := s.nodes[0], t.Context()
		_, err := n.Proposer.FinalizeUpgrade(ctx, "ann", false)
		if !errors.Is(err, artifact.ErrPolicy) || !strings.Contains(err.Error(), "node2") {
			t.Errorf("with an old node: got %v, want a refusal that names node2", err)
		}

		s.restart(catalog.NewestLevel, 2)
		if l, err := n.Proposer.FinalizeUpgrade(ctx, "ann", true); err != nil || l.Rollback == nil {
			t.Errorf("dry run: got %+v, %v; want the rollback window", l, err)
		}
		err = n.Levels.checkLevel(catalog.NewestLevel)
		if !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "modmirror cluster finalize") {
			t.Errorf("a request for the new level: got %v, want the advice to finalize", err)
		}

		for _, wantChange := range []bool{true, false} {
			if l, err := n.Proposer.FinalizeUpgrade(ctx, "ann", false); err != nil || (l.Rollback != nil) != wantChange {
				t.Errorf("got %+v, %v; want a change: %v", l, err, wantChange)
			}
			s.wantLevel(catalog.NewestLevel)
		}
		s.wantFinalizedBy("ann")
	})
}
