package own

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/sumdb"
	"modmirror/sumdb/sumdbtest"
	"modmirror/sumdb/witness"
	"modmirror/sumdb/witness/witnesstest"
)

// beforeLevel is a catalog whose feature level allows no migration until raised is set.
type beforeLevel struct {
	Catalog
	raised *atomic.Bool
}

func (c beforeLevel) CanMigrate(context.Context) (bool, error) { return c.raised.Load(), nil }

// legacyCluster returns a running cluster that has signed legacy records of the versions 0 to n-1,
// and a function that lets it migrate them.
func (w *world) legacyCluster(n int, changes ...func(*Config)) (c *testCluster, finalize func()) {
	var records []artifact.Logged
	for i := range n {
		sum := sumdbtest.Sum(fmt.Sprint(i))
		source := artifact.Source{Database: "sum.example.org:8443", ID: int64(i), TreeSize: 1 << 20}
		records = append(records,
			artifact.Logged{ID: int64(i), Module: version(i), ZipSum: sum, ModSum: sum, Source: source})
	}
	c = w.newCluster()
	check(w.t, c.Adopt(w.t.Context(), records))

	raised := new(atomic.Bool)
	c.restart(append(changes, func(c *Config) { c.Catalog = beforeLevel{c.Catalog, raised} })...)
	return c, func() {
		raised.Store(true)
		check(w.t, c.CatchUp(w.t.Context())) // like the rise of the level, this entry wakes the DB
	}
}

func (c *testCluster) wantMigration(records int64, progress string) {
	c.w.t.Helper()
	st, err := c.db.Status(c.w.t.Context())
	check(c.w.t, err)

	got := "complete"
	if st.Migration != nil {
		got = st.Migration.String()
	}
	if st.Records != records || !strings.Contains(got, progress) {
		c.w.t.Fatalf("got %d records and %q, want %d and %q", st.Records, got, records, progress)
	}
}

func (c *testCluster) wantLegacyRecord(minor int, wait time.Duration) {
	c.w.t.Helper()
	begin := time.Now()
	response, err := c.db.Lookup(c.w.t.Context(), name, version(minor), false, nil)
	_, text, _, parseErr := tlog.ParseRecord(response)
	check(c.w.t, errors.Join(err, parseErr))

	if took := time.Since(begin); !sumdb.IsLegacyRecord(text) || took != wait {
		c.w.t.Fatalf("got %q after %v, want a legacy record after %v", text, took, wait)
	}
	c.wantProof(minor, string(text))
}

func (c *testCluster) wantProof(minor int, text string) {
	c.w.t.Helper()
	proof, err := sumdb.FullProofOf(c.w.t.Context(), c.node.Catalog, c.Own, version(minor))
	check(c.w.t, err)
	if _, err := proof.Verify(version(minor), nil, false); err != nil || !strings.Contains(proof.Record.Text, text) {
		c.w.t.Fatalf("the proof has %q, %v; want %q", proof.Record.Text, err, text)
	}
}

func TestMigrationWaitsForTheLevel(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, finalize := w.legacyCluster(3)
		remembered := w.lastHead()
		c.wantLegacyRecord(1, 0)
		c.wantMigration(3, "modmirror cluster finalize")

		finalize()
		time.Sleep(time.Minute)
		c.wantMigration(6, "complete")
		check(t, c.lookup(1, remembered))
		c.wantProof(1, "/modmirror.source sum.example.org:8443:1:1048576\n")
	})
}

func TestLookupMigratesItsRecordFirst(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, finalize := w.legacyCluster(3)
		finalize()

		check(t, c.lookup(2, w.lastHead()))
		c.wantMigration(4, "0 of 3 records checked")
	})
}

func TestLegacyRecordIsServedWhileNothingIsSigned(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, finalize := w.legacyCluster(600)
		w.setFault(func(_, _ string) error { return errDown })
		finalize()
		time.Sleep(time.Minute)
		c.wantMigration(600+512, "512 of 600") // the second batch waits for the signature of the first

		c.wantLegacyRecord(0, replacementWait)
		c.wantLegacyRecord(1, 0)
		c.wantLegacyRecord(599, 0)
		if !c.db.IsSigned(t.Context(), version(0)) {
			t.Error("a version with an unsigned replacement does not count as signed")
		}

		w.setFault(nil)
		time.Sleep(time.Minute)
		c.wantMigration(1200, "complete")
		c.wantVerified(0, 1, 599)
	})
}

func TestMigrationEndsWhenTheWitnessHasCosigned(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		server := witnesstest.New("w.example.org")
		server.Trust(w.key.Verifier)
		group := witness.New(witness.Config{
			Witnesses: []witness.Spec{{Key: server.Key(), URL: "https://w.example.org"}},
			Transport: witnesstest.Transport{"w.example.org": server},
		})
		t.Cleanup(group.Close)
		c, finalize := w.legacyCluster(3, withoutOption, func(c *Config) { c.Witnesses = group })

		server.SetDown(true)
		finalize()
		time.Sleep(time.Minute)
		c.wantLegacyRecord(0, replacementWait)
		c.wantMigration(6, "ends when its last records are signed")

		server.SetDown(false)
		time.Sleep(time.Minute)
		c.wantMigration(6, "complete")
		c.wantVerified(0, 2)
		if size, forks := server.Tree(name).N, server.Contradictions(); size != 6 || len(forks) > 0 {
			t.Errorf("the witness has %d records and the contradictions %q, want 6 and none", size, forks)
		}

		// Neither a later unsigned record nor a late command reopens the migration.
		server.SetDown(true)
		check(t, c.publish(3))
		check(t, c.MigrateRecord(t.Context(), 0))
		c.wantMigration(7, "complete")
	})
}

// noQuorum is a catalog that cannot commit replacements.
type noQuorum struct{ Catalog }

func (noQuorum) MigrateBatch(context.Context) error { return artifact.ErrNoQuorum }

func (noQuorum) MigrateRecord(ctx context.Context, _ int64) error {
	<-ctx.Done()
	return artifact.ErrNoQuorum
}

func TestLegacyRecordIsServedWithoutQuorum(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, finalize := w.legacyCluster(2, func(c *Config) { c.Catalog = noQuorum{c.Catalog} })
		finalize()
		c.wantLegacyRecord(0, replacementWait)
		c.wantLegacyRecord(1, 0)

		c.restart().wantMigration(4, "complete")
	})
}

func TestRetiredNameKeepsItsLegacyRecords(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, finalize := w.legacyCluster(2)
		check(t, c.Retire(t.Context(), name, "root"))
		finalize()
		check(t, c.MigrateRecord(t.Context(), 1)) // as for a lookup under another name

		c.wantLegacyRecord(0, 0)
		c.wantLegacyRecord(1, 0)
		time.Sleep(time.Minute)
		c.wantMigration(3, "0 of 2")
	})
}

// candidate is a node that leads once it is elected.
type candidate struct {
	Node
	elected *atomic.Bool
}

func (c candidate) IsActiveLeader() bool { return c.elected.Load() }

func TestNewLeaderContinuesMigration(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		elected := new(atomic.Bool)
		c, finalize := w.legacyCluster(600, func(c *Config) { c.Node = candidate{c.Node, elected} })
		finalize()
		check(t, c.MigrateBatch(t.Context())) // by the former leader
		time.Sleep(time.Minute)
		c.wantMigration(600+512, "512 of 600")

		elected.Store(true)
		time.Sleep(time.Minute)
		c.wantMigration(1200, "complete")
	})
}

func TestRestoreContinuesMigration(t *testing.T) {
	for moment, title := range []string{"before the migration", "after a lookup", "after a batch"} {
		t.Run(title, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				old, finalize := w.legacyCluster(600)
				backups := [][]byte{old.backUp()}
				finalize()
				check(t, old.lookup(590, nil))
				backups = append(backups, old.backUp())
				time.Sleep(batchDelay + migratePause)
				backups = append(backups, old.backUp())
				check(t, old.lookup(580, nil))
				old.stop()
				old.wantMigration(600+514, "512 of 600")

				w.setFault(func(_, _ string) error { return errDown })
				c := w.restore(backups[moment]).restart()
				c.wantLegacyRecord(599, replacementWait)

				w.setFault(nil)
				time.Sleep(time.Minute)
				c.wantMigration(1200, "complete")
				c.wantVerified(0, 580, 590, 599)
			})
		})
	}
}
