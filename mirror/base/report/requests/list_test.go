package requests

import (
	"cmp"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/report/trace"
)

func begin(l *List, address, path string) *Request {
	return l.Begin(trace.Origin{ID: "id"}, Arrival{Start: time.Now(), Address: address, Path: path})
}

func wantPaths(t *testing.T, l *List, want string) {
	t.Helper()
	var got []string
	for _, e := range l.Snapshot(t.Context()).Entries {
		if e.Running {
			e.Path += " in " + e.Steps[len(e.Steps)-1].Name()
		}
		got = append(got, e.Path)
	}
	if got := strings.Join(got, ", "); got != want {
		t.Errorf("the list has %q, want %q", got, want)
	}
}

func TestListHasSlowFailedAndRunningRequestsForOneDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewList(Config{})
		quick := begin(l, "a", "/quick")
		quick.End("/quick", Result{Status: 200})
		quick.BeginAt(trace.Copy, time.Now()) // work that outlives its request
		begin(l, "a", "/failed").End("/failed", Result{Status: 503, Failed: true})

		time.Sleep(time.Second)
		slow := begin(l, "a", "/slow")
		slow.BeginAt(trace.SumDB, time.Now())
		time.Sleep(Slow)
		wantPaths(t, l, "/failed, /slow in sumdb")

		slow.End("/slow", Result{Status: 200})
		wantPaths(t, l, "/failed, /slow")

		time.Sleep(Keep - time.Second)
		wantPaths(t, l, "/slow")
	})
}

func liveBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestNoisyClientDisplacesOnlyItsOwnEntries(t *testing.T) {
	l := NewList(Config{})
	begin(l, "quiet", "/kept").End("/kept", Result{Failed: true})

	before := liveBytes()
	for i := range 30000 {
		r := begin(l, "noisy", "")
		r.BeginAt(trace.Upstream, time.Now()).End()
		r.End(fmt.Sprintf("/%0*d", i%500, i), Result{Failed: true, Err: strings.Repeat("x", i%1100)})
	}
	if used := liveBytes() - before; used > MaxBytes {
		t.Errorf("the list uses %d bytes, want at most %d", used, MaxBytes)
	}

	s := l.Snapshot(t.Context())
	if first, last := s.Entries[0], s.Entries[len(s.Entries)-1]; first.Path != "/kept" || !strings.HasSuffix(last.Path, "29999") {
		t.Errorf("the list goes from %s to %s, want from /kept to the newest request", first.Path, last.Path)
	}
	if _, ok := s.Displaced["noisy"]; !ok || len(s.Displaced) != 1 || !s.DisplacedAny.IsZero() {
		t.Errorf("displaced: %v and %v, want only the noisy client", s.Displaced, s.DisplacedAny)
	}
}

func TestRejectedTokenIsOneClientFromAnyAddress(t *testing.T) {
	for name, result := range map[string]Result{
		"an expired token": {Status: 401, Failed: true, Owner: "token ci"},
		"a revoked token":  {Status: 401, Failed: true},
		"too many guesses": {Status: 429, Failed: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := NewList(Config{})
			const quiet = 100
			for range quiet {
				begin(l, "quiet", "/").End("/", Result{Failed: true})
			}

			r := &http.Request{Header: http.Header{"Authorization": {"Bearer old"}}}
			for i := range 20000 {
				arrival := Arrival{HTTP: r, Start: time.Now(), Address: fmt.Sprint("address ", i%300)}
				l.Begin(trace.Origin{}, arrival).End("/", result)
			}

			entries := l.Snapshot(t.Context()).Entries
			last := entries[len(entries)-1]
			if want := cmp.Or(result.Owner, last.Address); last.Client != want {
				t.Errorf("the client is %q, want %q", last.Client, want)
			}
			if got := len(slices.DeleteFunc(entries, func(e Entry) bool { return e.Client != "quiet" })); got != quiet {
				t.Errorf("another client has %d entries left, want %d", got, quiet)
			}
		})
	}
}

func TestFullListDropsExpiredEntriesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewList(Config{})
		for i := range 20000 {
			begin(l, fmt.Sprint(i), "/").End("/", Result{Failed: true})
		}

		time.Sleep(Keep + time.Second)
		for range 1000 {
			begin(l, "new", "/").End("/", Result{Failed: true})
		}
		if got := len(l.Snapshot(t.Context()).Entries); got != 1000 {
			t.Errorf("got %d entries, want the 1000 new ones", got)
		}
	})
}

func BenchmarkFailedRequest(b *testing.B) {
	for _, addresses := range []int{1, 20000} {
		b.Run(fmt.Sprint(addresses, " addresses"), func(b *testing.B) {
			l := NewList(Config{})
			for i := 0; b.Loop(); i++ {
				begin(l, fmt.Sprint(i%addresses), "/").End("/", Result{Status: 401, Failed: true})
			}
		})
	}
}
