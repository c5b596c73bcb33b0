package own

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
)

// lost returns a stopped cluster with four signed versions, and its backup after the first.
func (w *world) lost() (old *testCluster, backup []byte) {
	old = w.newCluster().run().wantVerified(0)
	backup = old.backUp()
	old.wantVerified(1, 2, 3).stop()
	return old, backup
}

func TestRestoreContinuesName(t *testing.T) {
	for moment, title := range []string{"before the key", "before the option", "earlier", "last"} {
		t.Run(title, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				old := w.newCluster()
				check(t, old.publish(0))
				backups := [][]byte{old.backUp(), old.run(withoutOption).wantVerified(1).backUp(),
					old.restart().wantVerified(2).backUp(), old.wantVerified(3, 4).backUp()}

				w.setFault(func(_, _ string) error { return errDown })
				c := w.restore(backups[moment]).run()
				if err := c.lookup(5, w.lastHead()); err == nil || !errors.Is(c.db.Resuming(t.Context()), artifact.ErrUnavailable) {
					t.Errorf("before the takeover: %v, %v", err, c.db.Resuming(t.Context()))
				}
				w.setFault(nil)
				c.wantVerified(5, 0, 4)
				old.wantNoHead(6, Active, "has taken over")
				c.wantVerified(7)
				w.restore(backups[moment]).run().wantVerified(8, 7)
			})
		})
	}
}

func TestHeadWaitsForBucket(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c := w.newCluster().run().wantVerified(0)
		for i, fault := range []error{errDown, errIgnored} {
			w.setFault(func(op, _ string) error { return map[string]error{"create": fault}[op] })
			c.wantNoHead(1+i, Active, "bucket")
			c.wantVerified(0)
			w.setFault(nil)
			c.wantVerified(1 + i)
		}
		c.restart(func(c *Config) { c.Bucket, c.UseBucket = nil, false }).wantNoHead(3, Active, "start this node with that --bucket")
		c.restart().wantVerified(3)
	})
}

func TestIdleMakesFewRequests(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, _ := w.lost()
		w.requests = 0
		c.restart()
		time.Sleep(time.Hour)
		if c.stop(); w.requests > 30 {
			t.Errorf("%d requests", w.requests)
		}
	})
}

func TestUnconditionalServerIsRefused(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.unconditional = true
		w.newCluster().run().wantNoHead(0, Unused, "needs conditional writes")
	})
}

func TestSegmentIsNoHead(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.lost()
		verifier, err := note.NewVerifier(w.key.Verifier)
		check(t, err)
		data := w.objects[w.copies(-1)[0]]
		_, errHead := artifact.OpenTreeHead(verifier, data)
		_, errCheckpoint := checkpoint.Open(verifier, data)
		_, errSegment := w.key.openSegment(w.lastHead())
		if errHead == nil || errCheckpoint == nil || errSegment == nil {
			t.Errorf("as a head: %v; as a checkpoint: %v; a head as a segment: %v", errHead, errCheckpoint, errSegment)
		}
	})
}

// The loss or change of any one object neither stops a restored cluster, nor frees the old one.
func TestOneBadObject(t *testing.T) {
	for title, spoil := range map[string]func(w *world, name string){
		"lost": func(w *world, name string) { delete(w.objects, name) },
		"changed": func(w *world, name string) {
			w.objects[name] = []byte(strings.Replace(string(w.objects[name]), "v1.", "v0.", 1) + " ")
		},
		"another segment": func(w *world, name string) {
			w.objects[name] = w.objects[strings.TrimRight(name, "0123456789.ab")+fmt.Sprintf("%020d.a", 1)]
		},
	} {
		for which := range 4 {
			t.Run(fmt.Sprint(title, which), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					old, backup := w.lost()
					spoil(w, w.copies(-1 - which/2)[which%2])
					c := w.restore(backup).restart().wantVerified(9, 3)
					c.stop()
					spoil(w, w.copies(-1)[which%2]) // the takeover
					old.restart().wantNoHead(4, Active, "has taken over")
					c.restart().wantVerified(5)
				})
			})
		}
	}
}

func TestNoTakeoverOnDoubt(t *testing.T) {
	for reason, prepare := range map[string]func(w *world, old *testCluster, backup []byte) *testCluster{
		"the segment with record 2 is missing": func(w *world, _ *testCluster, backup []byte) *testCluster {
			w.lose(w.copies(-2)...)
			return w.restore(backup).run()
		},
		"lacks records that were signed": func(w *world, old *testCluster, _ []byte) *testCluster {
			w.lose(w.copies(-1)...)
			return w.restore(old.backUp()).run()
		},
		"a .head file": func(w *world, old *testCluster, backup []byte) *testCluster {
			w.lose(w.copies(-1)...)
			c := w.restore(backup)
			c.key = old.key
			return c.run()
		},
		"is missing or damaged": func(w *world, _ *testCluster, backup []byte) *testCluster {
			w.setFault(func(op, _ string) error { return map[string]error{"read": errOtherBytes}[op] })
			return w.restore(backup).run()
		},
		"records that were never signed": func(w *world, old *testCluster, backup []byte) *testCluster {
			check(w.t, old.publish(4))
			w.restore(backup).run().wantVerified(5, 6).stop()
			return w.restore(old.backUp()).run()
		},
		"its records must go to s3://test": func(w *world, _ *testCluster, backup []byte) *testCluster {
			return w.restore(backup).run(func(c *Config) { c.Bucket = replica{w} })
		},
	} {
		t.Run(reason, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				old, backup := w.lost()
				c := prepare(w, old, backup)
				c.wantNoHead(9, Inherited, reason)
				if err := c.publish(9); !errors.Is(err, artifact.ErrUnavailable) {
					t.Errorf("a private version before the name is retired: %v", err)
				}
				check(t, c.Retire(t.Context(), name, "operator"))
				check(t, c.publish(9))
			})
		})
	}
}

// replica has the objects of a bucket under another address.
type replica struct{ *world }

func (replica) String() string { return "s3://replica" }

func TestOnlyRestoredClusterTakesOver(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		old, _ := w.lost()
		w.newCluster().run().wantNoHead(4, Unused, "has used this key")
		old.restart().wantVerified(4)
	})
}

func TestLostSegmentsAreWrittenAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		old, backup := w.lost()
		old.restart().wantVerified(4, 5).stop()
		all := w.names()
		w.lose(all[:7]...)
		old.restart().wantVerified(6).stop()
		w.lose(all[7])
		w.restore(backup).run().wantVerified(7, 1)
	})
}

func TestLostChainNeedsTheOperator(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, backup := w.lost()
		w.lose(w.names()...)
		c.restart().wantNoHead(4, Active, "the bucket has lost segment")
		c.restart(withoutOption).wantVerified(4).restart().wantVerified(5).stop()
		w.restore(backup).run().wantVerified(6, 1)
	})
}

func TestTurnOff(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, backup := w.lost()
		disagree := func(c *Config) { c.UseBucket, c.OthersUseBucket = false, func() bool { return true } }
		if !c.restart(disagree).wantVerified(4).status().InBucket {
			t.Error("one node has turned the option off")
		}
		w.setFault(func(_, _ string) error { return errDown })
		c.restart(withoutOption).wantNoHead(5, Active, "down")
		w.setFault(nil)
		if c.wantVerified(5).status().InBucket {
			t.Error("the option is still on")
		}
		ended := w.restore(backup).restart()
		ended.wantNoHead(6, Inherited, "clients may have heads that it lacks")
		check(t, ended.publish(6))
		c.restart().wantVerified(7)
		w.restore(backup).run().wantVerified(8, 5)
	})
}

func TestRetiredNameStaysRetired(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		old, backup := w.lost()
		check(t, old.Retire(t.Context(), name, "operator"))
		old.restart()
		c := w.restore(backup).restart()
		c.wantNoHead(4, Retired, "")
		check(t, c.publish(4))
	})
}

// A restored cluster appends nothing until it has the records of both names.
func TestTakeoverOfTwoNames(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		old := w.newCluster()
		second, err := CreateKey("second.example.com", old.key.File+"2", old.node.Cluster())
		check(t, err)
		both := func(c *Config) { c.Keys = append(c.Keys, second) }
		backup := old.run(both).wantVerified(0).backUp()
		old.wantVerified(1).restart(func(c *Config) { c.Keys = []*Key{second} })
		check(t, old.publish(2))
		time.Sleep(time.Second)
		old.stop()

		c := w.restore(backup).restart()
		if err := c.publish(3); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("without the second key: %v", err)
		}
		c.restart(both).wantVerified(3, 2)
		if head, err := c.db.Head(t.Context(), second.Name); err != nil || !head.IsActive() || head.Tree.N != 4 {
			t.Errorf("the second name: %+v, %v", head, err)
		}
	})
}

// A long log goes to the bucket in bounded segments. Until the last one, no restore continues it.
func TestTurnOnForLongLog(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		old := w.newCluster()
		empty, sum := old.backUp(), artifact.NoZipSum
		for id := int64(0); id < 1500; {
			var records []artifact.Logged
			for range 500 {
				m := module.Version{Path: "example.com/" + strings.Repeat("long/", 50) + "m", Version: fmt.Sprintf("v1.0.%d", id)}
				records = append(records, artifact.Logged{ID: id, Module: m, ZipSum: sum, ModSum: sum,
					Source: artifact.Source{Database: "sum.example.org", ID: id, TreeSize: 1 << 30}})
				id++
			}
			check(t, old.Adopt(t.Context(), records))
		}
		old.run(withoutOption).wantVerified(0)
		w.setFault(func(_, name string) error { return map[bool]error{true: errDown}[strings.HasSuffix(name, "03.a")] })
		old.restart().wantNoHead(1, Active, "down")
		old.stop()
		w.setFault(nil)
		w.restore(empty).run().wantNoHead(2, Unused, "cannot continue its log")
		old.restart().wantVerified(1).stop()
		w.restore(empty).run().wantVerified(2, 1)
	})
}

// Clusters are restored from random backups while the others run. Requests and commands fail, lose
// their answers or are delayed, signers restart, and the bucket spoils one copy of some segments.
func TestNoForkAtRandom(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) { runAtRandom(t, w, seed) })
		})
	}
}

func runAtRandom(t *testing.T, w *world, seed uint64) {
	var mu sync.Mutex
	rng, spoiled := rand.New(rand.NewPCG(seed, 1)), map[string]bool{}
	draw := func(n int) int { mu.Lock(); defer mu.Unlock(); return rng.IntN(n) }
	spoil := func(name string) bool { // once for each segment
		mu.Lock()
		defer mu.Unlock()
		segment := strings.TrimRight(name, "ab")
		was := spoiled[segment]
		spoiled[segment] = true
		return !was
	}
	clusters := []*testCluster{w.newCluster().run().wantVerified(0)}
	backups := [][]byte{clusters[0].backUp()}
	w.setFault(func(op, name string) error {
		time.Sleep(time.Duration(draw(4)*draw(100)) * time.Millisecond)
		switch n := draw(30); {
		case n < 4:
			return []error{errDown, errAnswerLost}[n%2]
		case n == 4 && op == "read" && spoil(name):
			return errOtherBytes
		case n == 4 && op == "create" && spoil(name):
			return errIgnored
		}
		return nil
	})
	mayTurnOff := seed%3 == 0
	for step := 1; step < 50; step++ {
		c := clusters[max(len(clusters)-1-draw(2), 0)]
		switch n := draw(20); {
		case n < 10:
			_ = c.publish(step) // it fails before a takeover
		case n < 12:
			c.stop()
			c.run()
		case n == 12 && mayTurnOff:
			c.stop()
			c.run(withoutOption)
		case n == 13:
			c.run(func(c *Config) { c.UseBucket = !mayTurnOff || step%2 == 0 })
		case n == 14:
			backups = append(backups, c.backUp())
		case n < 17 && len(clusters) < 4:
			clusters = append(clusters, w.restore(backups[draw(len(backups))]).run())
		case n > 17:
			if all := w.names(); spoil(all[len(all)-1]) {
				w.lose(all[len(all)-1-draw(2)*strings.Count(all[len(all)-1], ".b")])
			}
		}
		time.Sleep(time.Duration(draw(1500)) * time.Millisecond)
	}
	for _, c := range clusters {
		c.stop()
	}
	w.setFault(nil)
	if mayTurnOff {
		return
	}
	c := w.restore(backups[0]).run().wantVerified(100)
	var heads [][]byte
	w.locked(func() { heads = w.heads })
	for _, head := range heads {
		check(t, c.lookup(100, head))
	}
}
