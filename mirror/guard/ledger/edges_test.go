package ledger

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
)

func edgeRow(client, path string, count int64) Row {
	now := time.Now()
	return Row{Client: client, Module: path, Version: "v1.0.0", First: now, Last: now, Count: count}
}

func receiveRows(t *testing.T, l *Ledger, edge, instance string, rows ...Row) {
	t.Helper()
	if err := l.Receive(t.Context(), edge, instance, rows); err != nil {
		t.Fatal(err)
	}
}

// merged returns "client edge count" for the rows of several nodes.
func merged(t *testing.T, q Query, nodes ...*Ledger) (rows, warnings []string) {
	t.Helper()
	var answers []Answer
	for _, l := range nodes {
		a, err := l.Rows(t.Context(), q, nil)
		if err != nil {
			t.Fatal(err)
		}
		answers = append(answers, a)
	}
	sum := Merge(Merge(answers...)) // admin merges twice
	for _, r := range sum.Rows {
		rows = append(rows, fmt.Sprint(r.Client, " ", r.Edge, r.Instance, " ", r.Count))
	}
	return rows, sum.Warnings
}

func TestRowsOfEdgesCountOnce(t *testing.T) {
	t.Parallel()
	const m = "example.com/m"
	config := Config{Dir: t.TempDir() + "/ledger"}
	a, b := Open(config), Open(Config{Dir: t.TempDir()})
	defer b.Close()
	receiveRows(t, a, "paris", "AAAAAAAA", edgeRow("token ci", m, 2))
	receiveRows(t, b, "paris", "AAAAAAAA", edgeRow("token ci", m, 2)) // the first answer was lost
	receiveRows(t, a, "paris", "AAAAAAAA", edgeRow("token ci", m, 5))
	receiveRows(t, a, "paris", "AAAAAAAA", edgeRow("token ci", m, 3)) // it was overtaken
	receiveRows(t, b, "paris", "BBBBBBBB", edgeRow("token ci", m, 10))
	receiveRows(t, a, "Paris", "AAAAAAAA", edgeRow("token ci", m, 100), edgeRow("10.0.0.1", m, 1))
	b.Record("token ci", module.Version{Path: m, Version: "v1.0.0"}, "", time.Now())
	a.Close()
	a = Open(config)
	defer a.Close()
	receiveRows(t, a, "paris", "AAAAAAAA", edgeRow("token ci", m, 5)) // the edge has restarted too

	want := []string{"token ci  1", "token ci Paris 100", "token ci paris 15"}
	if got, warnings := merged(t, Query{Client: "ci"}, a, b); !slices.Equal(got, want) || warnings != nil {
		t.Errorf("got %q and %q, want %q", got, warnings, want)
	}
}

func TestEdgeDisplacesOnlyItsOwnRows(t *testing.T) {
	t.Parallel()
	l := Open(Config{Dir: t.TempDir(), Size: 100_000})
	defer l.Close()
	old := edgeRow("token ci", "example.com/m", 1)
	old.Last = old.Last.Add(-time.Hour)
	receiveRows(t, l, "paris", "AAAAAAAA", old)
	l.Record("token ci", module.Version{Path: old.Module, Version: old.Version}, "", old.Last)
	for i := range 2000 {
		receiveRows(t, l, "stolen", fmt.Sprintf("%08d", i), edgeRow(fmt.Sprint("c", i), fmt.Sprint("example.com/m", i), 1))
	}
	receiveRows(t, l, "stolen", "AAAAAAAA", edgeRow("a\n00000000\tforged", "", 1), edgeRow("negative", "example.com/m", -1))

	got, warnings := merged(t, Query{Match: "example.com/m"}, l)
	if want := []string{"token ci  1", "token ci paris 1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "the edge stolen") {
		t.Errorf("the warnings are %q, want one that names the edge", warnings)
	}
	if size := l.edgeLedger("stolen").Stats().Bytes; size > 100_000/edgeShare {
		t.Errorf("the edge takes %d bytes", size)
	}
}

func TestEdgeHidesNoRowsInAnAnswer(t *testing.T) {
	t.Parallel()
	flood := make([]Row, 100)
	for i := range flood {
		flood[i] = Row{Client: fmt.Sprint(i), Module: "a.example/m", Edge: "stolen", Refused: strings.Repeat("x", 100_000)}
	}
	a := Merge(Answer{Rows: flood}, Answer{Rows: []Row{{Module: "z.example/m"}, {Module: "z.example/m", Edge: "paris"}}})
	if n := len(a.Rows); n < 50 || n > 70 || a.Rows[n-2].Edge != "" || a.Rows[n-1].Edge != "paris" || len(a.Warnings) != 1 {
		t.Errorf("%d rows, the last one of %q, and the warnings %q", n, a.Rows[n-1].Edge, a.Warnings)
	}
}

func TestSend(t *testing.T) {
	t.Parallel()
	l := Open(Config{Dir: t.TempDir()})
	defer l.Close()
	record := func(client, rule string) {
		l.Record(client, module.Version{Path: "example.com/m", Version: "v1.0.0"}, rule, time.Now())
	}
	sendAll := func() (sent []string) {
		for more := true; more; {
			more, _ = l.Send(2, func(rows []Row) error {
				for _, r := range rows {
					sent = append(sent, fmt.Sprint(r.Client, r.Count))
				}
				return nil
			})
		}
		slices.Sort(sent)
		return sent
	}
	record("a", "")
	if err := l.MarkUnsent(t.Context()); err != nil {
		t.Fatal(err)
	}
	record("b", "")
	record("c", "")
	record("d", "deny")
	if _, err := l.Send(2, func([]Row) error { return errors.New("no link") }); err == nil || l.Unsent() != 4 {
		t.Errorf("after a failure: %v, and %d unsent rows", err, l.Unsent())
	}
	if got := sendAll(); !slices.Equal(got, []string{"a1", "b1", "c1", "d1"}) {
		t.Errorf("sent %q", got)
	}
	record("b", "")
	if got := sendAll(); !slices.Equal(got, []string{"b2"}) {
		t.Errorf("after one more request: sent %q", got)
	}
}

// Without its name, a copy of the ledger would not end the warning about the node's lost history.
func TestLedgerNamesNodeThatServedOnlyEdges(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	old := Open(Config{Dir: dir, Node: "old"})
	receiveRows(t, old, "paris", "AAAAAAAA", edgeRow("token ci", "example.com/m", 1))
	old.Close()

	l := Open(Config{Dir: dir, Node: "new"})
	defer l.Close()
	coverage, err := l.Coverage(t.Context())
	if want := []string{"old", "new"}; err != nil || !slices.Equal(coverage.Nodes, want) {
		t.Errorf("got the nodes %q, %v; want %q", coverage.Nodes, err, want)
	}
}
