package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
)

func version(i int) module.Version {
	return module.Version{Path: "example.com/X", Version: "v1." + strconv.Itoa(i) + ".0"}
}

func open(t testing.TB, c Config) *Ledger {
	c.Dir = t.TempDir()
	l := Open(c)
	t.Cleanup(func() { l.Close(); <-l.done })
	return l
}

func fileOf(l *Ledger) []byte {
	b, _ := os.ReadFile(filepath.Join(l.config.Dir, "rows"))
	return b
}

// reopen starts a ledger on a file, as after a crash.
func reopen(t *testing.T, file []byte) *Ledger {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "rows"), file, 0o600); err != nil {
		t.Fatal(err)
	}
	l := Open(Config{Dir: dir})
	t.Cleanup(l.Close)
	return l
}

func want(t testing.TB, l *Ledger, q Query, rows int, warned bool) []Row {
	t.Helper()
	a, err := l.Rows(t.Context(), q, nil)
	if err != nil || len(a.Rows) != rows || (len(a.Warnings) > 0) != warned {
		t.Fatalf("%+v: %d rows, warnings %q, %v; want %d rows", q, len(a.Rows), a.Warnings, err, rows)
	}
	return Merge(a).Rows
}

func pass(d time.Duration) { time.Sleep(d); synctest.Wait() }

func TestQueries(t *testing.T) {
	l, now := open(t, Config{}), time.Now()
	l.Record("token ci", version(10), "", now)
	l.Record("token ci", version(2), "", now)
	l.Record("token ci", version(2), "", now.Add(-time.Hour)) // the clock stepped back
	l.Record("10.0.0.1", version(2), "deny", now.Add(-time.Hour))
	for q, rows := range map[Query]int{
		{}: 3, {Match: "example.com/X@<v1.3.0"}: 2, {Match: " example.com/!x @ 1.10.0"}: 1, {Match: "a.io, example.com/..."}: 3, {Match: "example.co"}: 0,
		{Match: "example.com/x.git/**"}: 3, {Client: "CI"}: 2, {Client: "ci"}: 2, {Kind: Refused}: 1, {Since: now.Add(-time.Minute)}: 2,
	} {
		want(t, l, q, rows, false)
	}
	a := Answer{Rows: want(t, l, Query{Kind: Fetched}, 2, false)}
	if r := Merge(a, a).Rows[0]; r.Version != "v1.2.0" || r.Count != 4 || r.Last.Sub(r.First) != time.Hour {
		t.Errorf("merged row: %+v", r)
	}
	for _, match := range []string{"example.com/x@latest", "example.com/[", "example.com/x v1.0.0"} {
		if (Query{Match: match}).Check() == nil {
			t.Errorf("%q is accepted", match)
		}
	}
}

func TestQueryThatCannotMatch(t *testing.T) {
	for match, hint := range map[string]string{
		"owner/lib@v1.0.0":              "'*/owner/lib@v1.0.0'",
		"lib":                           "'*/lib,*/*/lib'",
		"example.com/x v1.0.0":          "'example.com/x@v1.0.0'",
		"example.com/x<v1.0.0":          "'example.com/x@<v1.0.0'",
		"git@example.com:owner/lib.git": "'example.com/owner/lib.git'",
		"pkg:golang/example.com/x@v1":   "'example.com/x@v1'",
		"example.com/**/lib":            "'example.com/*/lib'",
		"stdlib@go1.26.3":               "'golang.org/toolchain@1.26.3'",
		"MAL-2030-1":                    "modmirror affected",
		"example.com/x@1234567":         "a commit is not a version",
		"a.io/x@v1.0.0,a.io/y@v1.0.0":   "separately",
		"example.com/x@>v2.0.0 <v1.0.0": "no version is both",
	} {
		if err := (Query{Match: match}).Check(); err == nil || !strings.Contains(err.Error(), hint) {
			t.Errorf("%q: %v, want an error with %s", match, err, hint)
		}
	}
	for text, want := range map[string]string{"2001:DB8:0::1": "2001:db8::1", "::ffff:10.0.0.1": "10.0.0.1", " ci": "ci", "10.0.0.0/8": "", "10.0.0.1:80": "", "ci-*": ""} {
		if got, err := ParseClient(text); got != want || (err != nil) != (want == "") {
			t.Errorf("ParseClient(%q) = %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestCountsSurviveRewritesAndRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, versions, rounds = 4, 500, 9
		l := open(t, Config{})
		var g sync.WaitGroup
		for c := range clients {
			g.Go(func() {
				for range rounds {
					time.Sleep(saveAfter) // wakes together with the writer
					for i := range versions {
						l.Record(fmt.Sprint("a\tb\n", c), version(i), "", time.Now())
					}
				}
			})
		}
		g.Wait()
		l.Close()
		for _, r := range want(t, reopen(t, append(fileOf(l), fileOf(l)...)), Query{}, clients*versions, false) { // files can be concatenated
			if r.Count != 2*rounds {
				t.Fatalf("%+v", r)
			}
		}
		l = reopen(t, bytes.Repeat(fileOf(l), 8))
		l.Record("c", version(0), "", time.Now())
		if pass(saveAfter); bytes.Count(fileOf(l), []byte("\n")) > clients*versions+2 {
			t.Error("the file was not compacted")
		}
	})
}

// The ledger survives a crash during a write, and damage to its file.
func TestCrashAndDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, Config{})
		for i := range 3 {
			l.Record("a", version(i), "", time.Now())
		}
		pass(saveAfter)
		file := fileOf(l)
		cut, flipped := reopen(t, file[:len(file)-9]), reopen(t, bytes.Replace(file, []byte("v1.1"), []byte("v1.7"), 1))
		cut.Record("b", version(0), "", time.Now())
		pass(saveAfter)
		want(t, reopen(t, fileOf(cut)), Query{}, 3, false)
		want(t, reopen(t, fileOf(flipped)), Query{}, 2, true)
		want(t, reopen(t, append(make([]byte, 1<<17), file...)), Query{}, 3, true)
	})
}

func TestIdleAndExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int64
		l := open(t, Config{CheckSpace: func(int64) error { writes.Add(1); return nil }})
		l.Record("old", version(0), "", time.Now())
		if pass(DefaultKeep); writes.Load() != 1 {
			t.Errorf("%d writes for one row", writes.Load())
		}
		l.Record("new", version(0), "", time.Now())
		pass(time.Second)
		want(t, l, Query{}, 1, false)
		if pass(26 * time.Hour); bytes.Contains(fileOf(l), []byte("old")) || l.Stats().Rows != 1 {
			t.Errorf("an expired row stays: %s", fileOf(l))
		}
	})
}

func TestDiskFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := make(chan error) // it hangs until the test sends a result
		l := open(t, Config{CheckSpace: func(int64) error { return <-disk }})
		l.Record("a", version(0), "", time.Now())
		disk <- errors.New("full")
		if pass(time.Hour); !l.Stats().Failing {
			t.Error("the fault is not reported")
		}
		l.Record("a", version(1), "", time.Now())
		want(t, l, Query{}, 2, false)
		l.Close()
		close(disk)
		synctest.Wait()
		want(t, reopen(t, fileOf(l)), Query{}, 2, false)
	})
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The ledger stays within its size, whatever floods it.
func TestFloods(t *testing.T) {
	const size = 1e6
	long := strings.Repeat("x", 400)
	for name, flood := range map[string]func(l *Ledger, i int){
		"versions": func(l *Ledger, i int) { l.Record("greedy", version(i), "", time.Now()) },
		"long names": func(l *Ledger, i int) {
			l.Record("greedy", module.Version{Path: long + strconv.Itoa(i)}, "", time.Now())
		},
		"refusals": func(l *Ledger, i int) { l.Record(strconv.Itoa(i), version(i), "deny", time.Now()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			before, l := liveHeap(), open(t, Config{Size: size})
			for i := range 30_000 {
				if i%300 == 0 {
					l.Record("modest", version(i), "", time.Now().Add(-time.Hour))
				}
				flood(l, i)
			}
			if used, s := liveHeap()-before, l.Stats(); used > 2*size || s.Bytes > size || s.Dropped == 0 {
				t.Errorf("%s: %d bytes, %+v", name, used, s)
			}
			l.Close()
			want(t, reopen(t, fileOf(l)), Query{Client: "modest"}, 100, true)
		})
	}
}

func TestCIJobsEvictNoVersion(t *testing.T) {
	const size, rare, popular, jobs = 100_000, 250, 5, 1000 // the rare versions take most of the space
	l, start := open(t, Config{Size: size}), time.Now().Add(-time.Hour)
	for i := range rare {
		l.Record("laptop", version(popular+i), "", start)
	}
	for job := range jobs {
		for i := range popular {
			l.Record(fmt.Sprint("job", job), version(i), "", start.Add(time.Duration(job)*time.Second))
		}
	}
	if s := l.Stats(); s.Bytes > size || s.Dropped == 0 {
		t.Fatalf("got %+v, want evictions and at most %d bytes", s, size)
	}
	l.Close()
	<-l.done

	for _, l := range []*Ledger{l, reopen(t, fileOf(l))} {
		want(t, l, Query{Match: "example.com/X@>=v1.5.0"}, rare, false)
		want(t, l, Query{Since: start.Add((jobs - 1) * time.Second)}, popular, false)
		want(t, l, Query{Client: "evicted"}, 0, true)

		if got, _ := l.Versions(t.Context(), Query{Client: "evicted"}); len(got) != popular {
			t.Errorf("an evicted client may have fetched %v, want the %d popular versions", got, popular)
		}
		if got, _ := l.LastUses(t.Context(), Query{}, nil, false); got.Warnings != nil {
			t.Errorf("the last uses have the warnings %q, want none", got.Warnings)
		}
	}
}

func TestLongAnswerKeepsEveryVersion(t *testing.T) {
	l, now := open(t, Config{}), time.Now()
	for i := range 25_000 {
		l.Record(fmt.Sprintf("%500d", i/10), version(i%10), "", now)
	}
	l.Record("laptop", version(10), "", now.Add(-time.Hour))
	l.Record("other laptop", version(10), "", now.Add(-time.Hour))

	one, err := l.Rows(t.Context(), Query{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	other := Answer{Rows: slices.Clone(one.Rows[:10_000])}
	for i := range other.Rows {
		other.Rows[i].Client += "b"
	}

	for name, a := range map[string]Answer{"one node": one, "two nodes": Merge(Answer{Rows: one.Rows}, other)} {
		size, clients := 0, map[string]int{}
		for _, r := range a.Rows {
			size += r.size()
			clients[r.Version]++
		}
		if size > maxAnswer || len(clients) != 11 || clients["v1.10.0"] != 2 || len(a.Warnings) != 1 {
			t.Errorf("%s: %d bytes, clients %v, warnings %q; want 11 versions and both laptops", name, size, clients, a.Warnings)
		}
	}
}

func TestLongAnswersSaySo(t *testing.T) {
	var a Answer
	client := strings.Repeat("x", 1<<20)
	for i := range 20 {
		a.Rows = append(a.Rows, Row{Client: client, Module: strconv.Itoa(i)})
	}
	if a = Merge(a); len(a.Rows) != 11 || len(a.Warnings) != 1 {
		t.Errorf("%d rows, warnings %q", len(a.Rows), a.Warnings)
	}
}

func FuzzLine(f *testing.F) {
	f.Add("token\tci\n", "example.com/\xff", uint32(7))
	f.Fuzz(func(t *testing.T, a, b string, n uint32) {
		parseLine([]byte(a))
		e := entry{clean(a), subject{module.Version{Path: clean(b)}, clean(a)}, usage{n, n, n | 1, n | 1}, n}
		line := e.appendLine(nil)
		if got, ok := parseLine(line[:len(line)-1]); !ok || got != e || bytes.Count(line, []byte("\n")) != 1 {
			t.Errorf("parseLine(%q) = %+v", line, got)
		}
	})
}

// BenchmarkWho queries a full ledger of the default size.
func BenchmarkWho(b *testing.B) {
	before, l, now := liveHeap(), open(b, Config{}), time.Now()
	for i := range 1_000_000 {
		l.Record(strconv.Itoa(i/500), version(i%10_000), "", now)
	}
	size := liveHeap() - before
	for b.Loop() {
		want(b, l, Query{Match: "example.com/X@<v1.10.0"}, 1000, false)
	}
	b.ReportMetric(float64(size)/1e6, "MB")
}

// BenchmarkFlood is one client that asks for a million names.
func BenchmarkFlood(b *testing.B) {
	before, l, now := liveHeap(), open(b, Config{}), time.Now()
	for b.Loop() {
		for i := range 1_000_000 {
			l.Record("greedy", version(i), []string{"", "deny"}[i%2], now)
		}
	}
	b.ReportMetric(float64(liveHeap()-before)/1e6, "MB")
}

// The rows are most of a node's heap, and the allocator has no size between 6,912 and 8,192 bytes.
func TestPageOfRowsFillsItsAllocation(t *testing.T) {
	const allocation = 8 << 10
	size := reflect.TypeFor[slot]().Size()
	if want := allocation / size; pageSlots != want {
		t.Errorf("a page has %d rows of %d bytes, want %d", pageSlots, size, want)
	}
}
