package upkeep

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

// After any operations, the queue knows the lowest seq, and hands out due blobs in order of time.
func TestWants(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	now := time.Now()
	var w missingQueue
	all, out := map[*missingBlob]bool{}, map[*missingBlob]bool{}
	check := func(step int) {
		t.Helper()
		var first *missingBlob
		var bytes int64
		for b := range all {
			bytes += b.ref.Size
			if first == nil || b.seq < first.seq {
				first = b
			}
		}
		if got := w.first(); got != first || w.count != len(all) || w.bytes != bytes {
			t.Fatalf("step %d: first %v, count %d, bytes %d; want %v, %d, %d", step, got, w.count, w.bytes, first, len(all), bytes)
		}
	}
	for step := range 5000 {
		switch r.IntN(4) {
		case 0:
			b := &missingBlob{seq: int64(step), ref: artifact.RefOf(fmt.Append(nil, r.IntN(50))), nextAttempt: now.Add(time.Duration(r.IntN(10)) * time.Second)}
			w.add(b)
			all[b] = true
			if len(w.byRef[b.ref]) == 0 {
				t.Fatal("what is added is not known")
			}
		case 1, 2:
			at := now.Add(time.Duration(r.IntN(10)) * time.Second)
			b := w.take(at)
			var want *missingBlob
			for o := range all {
				if !out[o] && !o.nextAttempt.After(at) && (want == nil || o.nextAttempt.Before(want.nextAttempt) || o.nextAttempt.Equal(want.nextAttempt) && o.seq < want.seq) {
					want = o
				}
			}
			if b != want {
				t.Fatalf("step %d: take = %+v, want %+v", step, b, want)
			}
			if b != nil {
				out[b] = true
			}
		case 3:
			for b := range out {
				delete(out, b)
				if r.IntN(2) == 0 {
					b.nextAttempt = now.Add(time.Duration(r.IntN(20)) * time.Second)
					w.putBack(b)
				} else {
					w.done(b)
					delete(all, b)
				}
				break
			}
		}
		check(step)
	}
}

// BenchmarkWants measures the arrival of one blob while 60,000 others are unavailable.
func BenchmarkWants(b *testing.B) {
	var w missingQueue
	later := time.Now().Add(time.Hour)
	for i := range 60_000 {
		w.add(&missingBlob{seq: int64(i), ref: artifact.Ref{Size: int64(i)}, nextAttempt: later})
	}
	now := time.Now()
	for i := 0; b.Loop(); i++ {
		w.add(&missingBlob{seq: int64(100_000 + i), ref: artifact.Ref{Size: int64(100_000 + i)}, nextAttempt: now})
		if m := w.take(now); m != nil {
			w.done(m)
		}
		w.first()
		w.nextDue()
	}
}
