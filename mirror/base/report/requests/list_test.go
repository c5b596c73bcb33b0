package requests

import (
	"fmt"
	"runtime"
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
