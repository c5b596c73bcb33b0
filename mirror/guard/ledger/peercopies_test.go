package ledger

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// pull updates a copy of from, and returns the bytes of the stream, or nil if there was none.
func pull(t *testing.T, to *Copies, from *Ledger) (stream []byte) {
	t.Helper()
	err := to.Of(from.config.Node).Update(t.Context(), func(since Position) (Changes, error) {
		if !from.HasChanged(since) {
			return Changes{}, nil
		}
		var out bytes.Buffer
		next, err := from.Position(t.Context())
		err = errors.Join(err, from.WriteChanges(t.Context(), &out, since))
		stream = out.Bytes()
		return Changes{Stream: io.NopCloser(&out), Next: next}, err
	})
	check(t, err)
	return stream
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func unzip(t *testing.T, stream []byte) string {
	t.Helper()
	r, err := gzip.NewReader(bytes.NewReader(stream))
	check(t, err)
	text, err := io.ReadAll(r)
	check(t, err)
	return string(text)
}

func standInOf(t *testing.T, c *Copies, id string) *Ledger {
	t.Helper()
	l, _, err := c.Of(id).StandIn(t.Context())
	check(t, err)
	return l
}

func TestCopyGetsOnlyChangedRows(t *testing.T) {
	a, b := open(t, Config{Node: "A"}), open(t, Config{Node: "B"})
	copies, now := OpenCopies(a), time.Now()
	b.Record("first", version(0), "", now)
	b.Record("second", version(0), "", now)
	atEdge := Row{Client: "laptop", Module: version(0).Path, Version: "v2.0.0", First: now, Last: now, Count: 5}
	check(t, b.Receive(t.Context(), "site", "INSTANCE1", []Row{atEdge}))
	pull(t, copies, b)

	if stream := pull(t, copies, b); stream != nil {
		t.Errorf("an idle ledger sends %q", unzip(t, stream))
	}

	b.Record("second", version(0), "", now)
	if text := unzip(t, pull(t, copies, b)); strings.Contains(text, "first") || !strings.Contains(text, "second") {
		t.Errorf("the stream is %q, want only the changed row", text)
	}
	wantDownloads(t, 8, standInOf(t, copies, "B"))
	wantDownloads(t, 8, standInOf(t, copies, "B"), b)

	b = restart(t, b, "B")
	b.Record("second", version(0), "", now)
	pull(t, copies, b)
	wantDownloads(t, 9, standInOf(t, OpenCopies(a), "B"))
}

func TestCopyIsFinalOnlyIfItWasUpToDate(t *testing.T) {
	for name, tt := range map[string]struct {
		afterPull func(t *testing.T, c *Copy)
		isFinal   bool
	}{
		"the node dies":                 {func(t *testing.T, c *Copy) { pass(time.Hour); check(t, c.NoteGone()) }, true},
		"this node stops first":         {func(*testing.T, *Copy) {}, false},
		"the node returns":              {func(t *testing.T, c *Copy) { check(t, errors.Join(c.NoteGone(), c.NoteHeard())) }, false},
		"the node outlives its updates": {func(t *testing.T, c *Copy) { pass(time.Hour); check(t, errors.Join(c.NoteHeard(), c.NoteGone())) }, false},
		"the file is damaged": {func(t *testing.T, c *Copy) {
			check(t, errors.Join(c.NoteGone(), os.Truncate(c.path(copySuffix), c.file.size-1)))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := open(t, Config{Node: "A"}), open(t, Config{Node: "B"})
				b.Record("token ci", version(0), "", time.Now())
				copies := OpenCopies(a)
				pull(t, copies, b)
				tt.afterPull(t, copies.Of("B"))

				a = restart(t, a, "A")
				check(t, OpenCopies(a).Adopt(t.Context(), "B"))
				a = restart(t, a, "A")

				wantDownloads(t, 1, a)
				coverage, err := a.Coverage(t.Context())
				if got := coverage.IsComplete("B"); err != nil || got != tt.isFinal {
					t.Errorf("IsComplete() = %v, %v; want %v", got, err, tt.isFinal)
				}
			})
		})
	}
}

func TestBrokenTransferLeavesTheCopy(t *testing.T) {
	a, b := open(t, Config{Node: "A"}), open(t, Config{Node: "B"})
	copies := OpenCopies(a)
	b.Record("token ci", version(0), "", time.Now())
	stream := pull(t, copies, b)

	for _, run := range []string{b.config.ticker.run, "another process"} {
		err := copies.Of("B").Update(t.Context(), func(Position) (Changes, error) {
			return Changes{Stream: io.NopCloser(bytes.NewReader(stream[:len(stream)-1])), Next: Position{Run: run, Tick: 99}}, nil
		})
		if err == nil {
			t.Error("a truncated stream is accepted")
		}
	}

	b.Record("token ci", version(0), "", time.Now())
	pull(t, copies, b)
	wantDownloads(t, 2, standInOf(t, OpenCopies(a), "B"))
}

func TestDamagedCopyIsFetchedAgain(t *testing.T) {
	a, b := open(t, Config{Node: "A"}), open(t, Config{Node: "B"})
	copies := OpenCopies(a)
	a.Record("own", version(0), "", time.Now())
	b.Record("token ci", version(0), "", time.Now())
	check(t, os.WriteFile(copies.Of("B").path(copySuffix), bytes.Repeat([]byte("x"), len(pull(t, copies, b))), 0o600))

	var backup bytes.Buffer
	check(t, copies.WriteAll(t.Context(), &backup))
	if coverage, err := CheckStream(t.Context(), &backup); err != nil || len(coverage.Copied) != 1 {
		t.Errorf("the backup covers %+v, %v; want only A", coverage, err)
	}

	pull(t, copies, b)
	wantDownloads(t, 1, standInOf(t, copies, "B"))
}

func TestCopyOfUnreachableNodeExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		a, b := open(t, Config{Node: "A", Keep: 3 * day}), open(t, Config{Node: "B"})
		copies := OpenCopies(a)
		b.Record("earlier", version(0), "", time.Now())
		pass(2 * day)
		b.Record("later", version(0), "", time.Now())
		pull(t, copies, b)

		pass(2*day + expireEvery)
		check(t, copies.Of("B").Expire(t.Context()))

		file, err := os.ReadFile(copies.Of("B").path(copySuffix))
		check(t, err)
		if text := unzip(t, file); strings.Contains(text, "earlier") || !strings.Contains(text, "later") {
			t.Errorf("the file has %q, want only the later row", text)
		}
	})
}

func TestAdoptionOfFullLedgersLosesNoRow(t *testing.T) {
	const size = 1_000_000
	a := open(t, Config{Node: "A", Size: size})
	copies := OpenCopies(a)

	var rows int64
	for _, letter := range []string{"B", "C", "D"} {
		full := open(t, Config{Node: strings.Repeat(letter, 32), Size: size})
		for i := 0; full.Stats().Dropped == 0; i++ {
			full.Record(fmt.Sprint(letter, i), version(i%10), "", time.Now())
		}
		rows += full.Stats().Rows

		pull(t, copies, full)
		check(t, copies.Adopt(t.Context(), full.config.Node))
	}
	wantDownloads(t, rows, a)
}

func TestCopyIsStreamed(t *testing.T) {
	a, b := open(t, Config{Node: "A"}), open(t, Config{Node: "B"})
	const rows = 200_000 // 12 MB as text, and 2 MB compressed
	for i := range rows {
		b.Record(fmt.Sprint("client ", i/1000), version(i%1000), "", time.Now())
	}
	check(t, b.Cover(t.Context()))

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	check(t, OpenCopies(a).Of("B").Update(t.Context(), func(since Position) (Changes, error) {
		r, w := io.Pipe()
		next, err := b.Position(t.Context())
		go func() { w.CloseWithError(b.WriteChanges(t.Context(), w, since)) }()
		return Changes{Stream: r, Next: next}, err
	}))
	runtime.ReadMemStats(&after)

	if got, limit := after.TotalAlloc-before.TotalAlloc, uint64(3<<20); got > limit {
		t.Errorf("both sides allocate %d bytes, want at most %d", got, limit)
	}
	if got := standInOf(t, OpenCopies(a), "B").edgeLedger(formerMembers).Stats().Rows; got != rows {
		t.Errorf("the copy has %d rows, want %d", got, rows)
	}
}
