package sumdb

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/sumdb/sumdbtest"
)

func TestCheckAllOfflineNamesEachWrongRecord(t *testing.T) {
	db := sumdbtest.New("sum.example.com/batch")
	sum := mirrortest.ModSum(nil)
	var records []artifact.Record
	for i := range 6 {
		db.Grow(200)
		m := mv(fmt.Sprintf("example.com/m%d@v1.0.0", i))
		records = append(records, artifact.Record{Database: db.Name(), ID: db.Add(m, sum, sum), Text: []byte(sumdbtest.Text(m, sum, sum))})
	}

	head, store := tlog.Tree{N: db.Size(), Hash: db.Root(db.Size())}, openTiles(t, t.TempDir())
	if err := (&Collector{Head: head, Store: store, From: []Source{db}}).Records(t.Context(), records); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(CheckAllOffline(store, head, records)...); err != nil {
		t.Fatalf("intact records: %v", err)
	}

	records[1].Text = records[0].Text
	records[3].ID++
	records[5].ID = head.N
	for i, err := range CheckAllOffline(store, head, records) {
		if isWrong := i%2 == 1; isWrong != errors.Is(err, artifact.ErrVerification) || !isWrong && err != nil {
			t.Errorf("record %d: got %v, want an error only for the odd ones", i, err)
		}
	}
}
