package catalog

import (
	"fmt"
	"testing"

	"modmirror/replicate/replicatetest"
	"modmirror/sumdb/sumdbtest"
)

// In a busy year, polls commit a head every 54 minutes, their shortest interval. Also, every tenth of
// 100,000 new versions is more recent than the newest head, and brings its own.
func TestHeadsOfABusyYearStayBelow100MB(t *testing.T) {
	t.Parallel()
	const perYear, sample = 365*24*60/54 + 10_000, 200

	db, m := replicatetest.NewDatabase(t, "sum.golang.org"), newMachine(t)
	m.apply(ClusterCommand{"one"}, TrustCommand{db.Key})
	for n := range int64(sample) {
		db.Add(fmt.Sprintln("record", n))
		c := HeadCommand{Database: db.Name, Note: append(db.Head(n+1), sumdbtest.LargeSignature(db.Name, 1)...)}
		if n > 0 {
			c.Base, c.Proof = n, db.Prove(n+1, n)
		}
		if err := m.apply(c)[0].Err; err != nil {
			t.Fatal(err)
		}
	}

	var perHead int
	err := m.catalog.View(func(tx Tx) error {
		stats := tx.bucket(bucketHeads).Stats()
		perHead = (stats.LeafAlloc + stats.BranchAlloc) / sample
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Logf("%d heads of %d bytes: %d MB", perYear, perHead, perYear*perHead/1e6)
	if got := perYear * perHead; got >= 100e6 {
		t.Errorf("a year adds %d bytes, want less than 100 MB", got)
	}
}
