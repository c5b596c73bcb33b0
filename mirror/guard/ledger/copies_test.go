package ledger

import (
	"errors"
	"slices"
	"testing"
	"time"
)

func copyLedger(t *testing.T, from, to *Ledger) {
	t.Helper()
	for at := new(Cursor); at != nil; {
		b, err := from.Export(t.Context(), *at)
		if err := errors.Join(err, to.Import(t.Context(), b), to.Cover(t.Context(), b.Nodes...)); err != nil {
			t.Fatal(err)
		}
		at = b.Next
	}
}

// restart closes l, and opens its directory as the given node.
func restart(t *testing.T, l *Ledger, node string) *Ledger {
	l.Close()
	<-l.done
	l = Open(Config{Dir: l.config.Dir, Node: node})
	t.Cleanup(l.Close)
	return l
}

// wantDownloads checks the downloads that a cluster with these ledgers reports, in rows and in sums.
func wantDownloads(t *testing.T, want int64, cluster ...*Ledger) {
	t.Helper()
	var answers []Answer
	var modules []Row
	for _, l := range cluster {
		a, rowsErr := l.Rows(t.Context(), Query{Kind: Fetched}, nil)
		summary, summaryErr := l.Summarize(t.Context(), func(string) bool { return false })
		if err := errors.Join(rowsErr, summaryErr); err != nil {
			t.Fatal(err)
		}
		answers, modules = append(answers, a), append(modules, summary.Modules...)
	}

	for name, rows := range map[string][]Row{"rows": Merge(answers...).Rows, "sums": Combine(modules, MostUsed)} {
		var got int64
		for _, r := range rows {
			got += r.Count
		}
		if got != want {
			t.Errorf("the %s count %d downloads, want %d", name, got, want)
		}
	}
}

func TestCopiedRowsCountOnce(t *testing.T) {
	const many = 2*batchPages*pageSlots + 1
	now := time.Now()
	a, b, c := open(t, Config{Node: "A"}), open(t, Config{Node: "B"}), open(t, Config{Node: "C"})
	a.Record("token ci", version(0), "", now)
	for i := range many {
		c.Record("token ci", version(i), "", now)
	}
	c.Record("token ci", version(0), "deny", now)
	atEdge := Row{Client: "laptop", Module: version(0).Path, Version: "v2.0.0", First: now, Last: now, Count: 5}
	if err := c.Receive(t.Context(), "site", "INSTANCE1", []Row{atEdge}); err != nil {
		t.Fatal(err)
	}
	const all = 1 + many + 5

	copyLedger(t, c, b)
	wantDownloads(t, all, a, b, c) // as after a removal that failed

	c.Close()
	<-c.done
	oldDisk := OpenReadOnly(c.config.Dir)
	defer oldDisk.Close()
	copyLedger(t, oldDisk, a)
	copyLedger(t, oldDisk, a)
	wantDownloads(t, all, a)

	a = restart(t, a, "A")
	wantDownloads(t, all, a, b)
	want(t, a, Query{Kind: Refused}, 1, false)
	if rows := want(t, a, Query{Client: "laptop"}, 1, false); rows[0].Edge != "site" {
		t.Errorf("the edge's row is %+v", rows[0])
	}
	if coverage, err := a.Coverage(t.Context()); err != nil || !slices.Contains(coverage.Nodes, "C") {
		t.Errorf("the coverage is %+v, %v; want it to name C", coverage, err)
	}

	// The removed node is reset, and joins again with its file.
	c = restart(t, c, "C2")
	c.Record("token ci", version(0), "", now)
	wantDownloads(t, all+1, a, b, c)

	// It then takes over the ledger that has the copy of its own rows.
	copyLedger(t, a, c)
	wantDownloads(t, all+1, b, c)
}

func TestCopyKeepsTheMarkOfLostRows(t *testing.T) {
	damaged := reopen(t, []byte("not a line\n"))
	to := open(t, Config{Node: "A"})
	copyLedger(t, damaged, to)
	want(t, to, Query{}, 0, true)
}

func TestCopyFailsOnFullDisk(t *testing.T) {
	errFull := errors.New("the disk is full")
	to := open(t, Config{Node: "A", CheckSpace: func(int64) error { return errFull }})
	if err := to.Cover(t.Context(), "C"); !errors.Is(err, errFull) || slices.Contains(to.coveredNodes(), "C") {
		t.Errorf("Cover() = %v, with the nodes %q", err, to.coveredNodes())
	}
}
