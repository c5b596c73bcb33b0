//go:build long

package server

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// These tests try to fork the own checksum database. Each name has one auditor
// (sim_auditor_test.go), which sees the answers of all clusters.

// forkWitnessAhead is the operator's message when the witnesses stop a cluster from signing.
const forkWitnessAhead = "witnesses are ahead"

// inherited is the refusal of a restored or recovered cluster.
func (f *forkSite) inherited() forkRefusal {
	if f.witnessed {
		return forkRefusal{"inherited", http.StatusServiceUnavailable, "until its witnesses confirm", forkWitnessAhead}
	}
	return forkRefusal{"inherited", http.StatusForbidden, "ask the operator for a new GOSUMDB", "restored or recovered"}
}

// forks checks that the auditor reports a fork when the cluster signs its next record.
func (c *forkCluster) forks(k *simName) {
	c.site.t.Helper()
	var reports []string
	k.report = func(format string, args ...any) { reports = append(reports, fmt.Sprintf(format, args...)) }
	if status, body := c.diverge(k); len(reports) == 0 || !strings.HasPrefix(reports[0], simForked) {
		c.site.t.Errorf("after the answer %d %s, the auditor reports %q, want a fork", status, body, reports)
	}
}

// A leader is cut off, and is asked for new versions while it still leads. The majority gets other
// bytes for the private one.
func TestNoForkWithTwoLeaders(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		c, k := f.signing(3)
		old, before, contested := c.lead(), c.held, f.newVersions()
		majority := c.isolate(old.node)
		var asking sync.WaitGroup
		defer asking.Wait()
		for _, m := range contested {
			asking.Go(func() { k.lookup(old.audited(), m.String()) })
		}
		number := f.versions
		c.signs(k, majority...)
		c.source.tagPrivate(number, 1)
		c.held = append(c.held, contested...)
		c.signs(k, majority...)
		if size := k.poll(old.audited()); size != int64(len(before)) {
			f.t.Errorf("the isolated leader has a head of %d records, want %d", size, len(before))
		}
		c.serves(k, old.node, before)
		c.net.heal()
		c.signs(k)
	})
}

func TestNoForkWithoutQuorum(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		c, k := f.signing(3)
		last, refused := c.lead(), f.newVersions()
		for _, n := range c.isolate(last.node) {
			n.fail(true)
		}
		for _, m := range refused {
			if status, body := k.lookup(last.audited(), m.String()); status != http.StatusServiceUnavailable {
				f.t.Errorf("lookup of %v without a quorum = %d %s, want 503", m, status, body)
			}
		}
		c.serves(k, last.node, c.held)
		c.heal()
		c.held = append(c.held, refused...)
		c.signs(k)
	})
}

// An operator recovers a node that lags, while the majority goes on.
func TestNoForkAfterRecovery(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		old, k := f.signing(3)
		survivor, held := old.lead().node, old.held
		majority := old.isolate(survivor)
		old.signs(k, majority...)
		c := old.recoverFrom(survivor, held)
		c.net.heal()
		c.refuses(k, f.inherited())
		c.rename(k)
		old.signs(k, majority...)
	})
}

func TestNoForkAfterOldBackup(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		old, k := f.signing(1)
		saved := old.backUp()
		old.source.witnesses[0].SetDown(true) // this witness will agree with the backup
		old.signs(k)
		old.stop()
		old.source.witnesses[0].SetDown(false)
		c := f.restore(saved)
		c.startWith(k, old.usedKey(k))
		c.refuses(k, f.inherited())
		c.rename(k)
	})
}

// The restored catalog does not know the name, so only the key file can tell that it was used.
func TestNoForkAfterBackupOlderThanKey(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		old := f.machines(1)
		old.restart()
		saved, k := old.backUp(), f.newKey("")
		old.startWith(k, k.pristine)
		old.signs(k)
		old.stop()
		c := f.restore(saved)
		c.startWith(k, old.usedKey(k))
		c.refuses(k, forkStalled("new", "the key belongs to cluster"))
		c.startWith(k, k.pristine)
		c.refuses(k, forkStalled("new", "names no cluster"))
		c.rename(k)
	})
}

// Only witnesses can confirm that a backup is the newest. Then the lost cluster comes back, and one
// of the two must stop.
func TestNoForkAfterNewestBackup(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		old, k := f.signing(1)
		c := f.restore(old.backUp())
		old.stop()
		c.startWith(k, old.usedKey(k))
		if !f.witnessed {
			old.restart()
			old.signs(k)
			c.refuses(k, f.inherited())
			c.rename(k)
			return
		}
		c.signs(k)
		old.restart()
		old.refuses(k, forkStalled("active", forkWitnessAhead))
		old.rename(k)
		c.signs(k)
	})
}

func TestNoForkInNewClusterWithOldKey(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		old, k := f.signing(1)
		old.stop()
		c := f.machines(1)
		c.startWith(k, old.usedKey(k))
		c.refuses(k, forkStalled("new", "the key belongs to cluster"))
		c.stop()
		time.Sleep(25 * time.Hour)
		c.startWith(k, k.pristine)
		c.refuses(k, forkStalled("new", "names no cluster"))
		c.rename(k)
	})
}

// On its first day, a copy of the key file that names no cluster looks unused. On the same machine,
// the note beside the key file stops a new cluster. On another machine, only witnesses can stop it,
// as the manual says.
func TestNoForkOnFirstDayOfKey(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		wiped, k := f.signing(1)
		wiped.stop()
		wiped.nodes[0].wipe()
		wiped.startWith(k, k.pristine)
		wiped.refuses(k, forkStalled("new", "has signed before"))
		wiped.stop()
		c := f.machines(1)
		c.startWith(k, k.pristine)
		if f.witnessed {
			c.refuses(k, forkStalled("new", forkWitnessAhead))
		} else {
			c.forks(k)
		}
	})
}

// All data directories are rolled back to a snapshot, but the key directories are not. No node may
// sign, regardless of which node signed before.
func TestNoForkAfterRollback(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	forkScenario(t, func(f *forkSite) {
		c, k := f.signing(3)
		saved := c.copyData()
		c.signs(k)
		time.Sleep(3 * time.Second) // followers note a head within a second
		c.useData(saved)
		c.restart()
		c.refuses(k, forkStalled("active", "rolled back"))
		c.rename(k)
	})
}

// The node that signed the last head stays down, so only the followers' notes show the rollback.
func TestNoForkAfterRollbackWithoutTheSigner(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	runForkSite(t, false, func(f *forkSite) {
		c, k := f.signing(3)
		saved := c.copyData()
		c.signs(k)
		time.Sleep(3 * time.Second) // followers note a head within a second
		signer := c.lead().node
		c.useData(saved)

		c.nodes = slices.DeleteFunc(c.nodes, func(n *simNode) bool { return n == signer })
		c.restart()
		c.refuses(k, forkStalled("active", "rolled back"))
	})
}

// A copy of the data directory runs on a machine that has the key file, but not the note beside it.
// A rollback of a whole machine has the same effect. Only witnesses can stop the copy from signing.
// Without them the log forks, as the manual says. This also shows that the auditor detects forks.
func TestNoForkOfCopyNeedsWitnesses(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		original, k := f.signing(1)
		c := f.machines(1)
		c.useData(original.copyData())
		original.source.witnesses[0].SetDown(true) // this witness will agree with the copy
		original.signs(k)
		original.stop()
		original.source.witnesses[0].SetDown(false)
		c.startWith(k, original.usedKey(k))
		if !f.witnessed {
			for range 3 { // the copy's head is smaller than, equal to, then above the original's
				c.forks(k)
			}
			return
		}
		c.refuses(k, forkStalled("active", forkWitnessAhead))
		c.rename(k)
		original.restart()
		original.signs(k)
	})
}

// The clock jumps ten years forward, and then back to an hour before the key was created.
func TestNoForkWhenClockJumps(t *testing.T) {
	var first *forkCluster
	var beforeKey forkCopy
	forkScenario(t, func(f *forkSite) {
		time.Sleep(time.Hour)
		first = f.machines(1)
		first.restart()
		beforeKey = first.backUp()
		k := f.newKey("")
		first.startWith(k, k.pristine)
		first.signs(k)
		first.stop()
		time.Sleep(10 * 365 * 24 * time.Hour)
		first.restart()
		first.signs(k)
	}, func(f *forkSite) {
		same, k := f.machines(1), f.names[0]
		same.held = first.held
		same.restart()
		same.signs(k)
		same.stop()
		c := f.restore(beforeKey) // by this clock, the key is newer than the restore
		c.startWith(k, k.pristine)
		c.refuses(k, forkStalled("new", "names no cluster"))
		c.rename(k)
	})
}

// The key is lost. A new key with the same name does not take its place.
func TestNoForkAfterLostKey(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		c, k := f.signing(1)
		c.stop()
		f.must(os.RemoveAll(c.nodes[0].keyDir()))
		c.restart()
		c.refuses(k, forkStalled("active", ""))
		c.startWith(k, c.newName(k.name, "", 0, f.t.Errorf).pristine)
		c.refuses(k, forkStalled("active", "knows this name by the key "+k.gosumdb))
		c.rename(k)
	})
}

// Two names sign one tree, although only one node has the second key. The first name stays retired
// after a restart with its key.
func TestNoForkWithSecondKey(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		c, first := f.signing(3)
		second, holder := f.newKey(""), c.lead().node
		holder.stop() // it comes back as a follower
		holder.installKey(second, second.pristine)
		holder.start()
		c.signs(second)
		c.signs(first)
		c.retire(first)
		c.restart()
		c.refuses(first, forkRefusal{"retired", http.StatusForbidden, "go env -w GOSUMDB=" + second.gosumdb, ""})
		c.signs(second)
		for version, r := range first.records {
			if second.records[version] != r {
				f.t.Errorf("%s has the records %v and %v", version, r, second.records[version])
			}
		}
	})
}

// Most witnesses are replaced, in steps. Neither the earlier witnesses nor unused ones may confirm
// a backup made before the replacement.
func TestNoForkAfterChangedWitnesses(t *testing.T) {
	runForkSite(t, true, func(f *forkSite) {
		old, k := f.signing(1)
		saved, witnesses := old.backUp(), old.source.witnesses

		witnesses[1].SetDown(true) // 2 and 3 are most of the new witnesses, but not of the old ones
		old.witnesses = []int{1, 2, 3}
		old.restart()
		old.refuses(k, forkStalled("active", ""))
		witnesses[1].SetDown(false)
		old.signs(k)
		old.witnesses = []int{2, 3, 4}
		old.restart()
		old.signs(k)
		old.stop()

		c := f.restore(saved)
		witnesses[2].SetDown(true)
		c.startWith(k, old.usedKey(k))
		c.refuses(k, f.inherited())
		for _, c.witnesses = range [][]int{nil, {5, 6}} {
			c.restart()
			want := f.inherited()
			want.operator = "must keep most of the witnesses"
			c.refuses(k, want)
		}
		c.rename(k)
	})
}
