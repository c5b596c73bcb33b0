package server

import (
	"context"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
)

// A small heap may have more garbage, up to a limit. A large heap keeps the runtime's default.
func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{
		0: 400, 1 << 20: 400, 4 << 20: 400, 8 << 20: 200, 12 << 20: 133, 16 << 20: 100, 17 << 20: 100, 1 << 30: 100, 1<<64 - 1: 100,
	} {
		if got := gcPercent(live); got != want {
			t.Errorf("gcPercent(%d) = %d, want %d", live, got, want)
		}
	}
}

// The live heap decides the GC percentage, unless GOGC is set.
func TestTuneGC(t *testing.T) {
	before := debug.SetGCPercent(77)
	defer debug.SetGCPercent(before)
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 50))
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // one round only
	set := func() int {
		tuneGC(ctx)
		p := debug.SetGCPercent(77)
		return p
	}
	t.Setenv("GOGC", "50")
	if p := set(); p != 77 {
		t.Errorf("GOGC is set, and the percentage became %d", p)
	}
	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", "1TiB")
	if set(); debug.SetMemoryLimit(-1) != 1<<50 {
		t.Error("GOMEMLIMIT is set, and the limit changed")
	}
	t.Setenv("GOMEMLIMIT", "")
	if set(); debug.SetMemoryLimit(-1) >= 1<<50 || memoryLimit(3<<30) != 4<<30 {
		t.Errorf("the limit is %d, and with 3 GiB in use %d", debug.SetMemoryLimit(-1), memoryLimit(3<<30))
	}
	big := make([]byte, 4*minGarbage)
	runtime.GC()
	if p := set(); p != 100 {
		t.Errorf("much in use: %d, want 100", p)
	}
	runtime.KeepAlive(big)
	if live := liveBytes(); live < 4*minGarbage || live > 1<<40 {
		t.Errorf("%d bytes in use", live)
	}
}

func TestBurstEnds(t *testing.T) {
	for name, test := range map[string]struct {
		live  uint64   // KiB
		added []uint64 // KiB in each interval
		want  []int    // intervals after which memory is returned
	}{
		"idle":                       {2000, slices.Repeat([]uint64{500}, 100), nil},
		"steady load":                {2000, slices.Repeat([]uint64{9000}, 100), nil},
		"the start":                  {2000, []uint64{3000, 3000, 10, 10}, []int{2}},
		"a burst with a pause":       {2000, []uint64{10, 9000, 10, 10, 9000, 10, 10, 10, 10, 10, 10, 10}, []int{10}},
		"small bursts":               {2000, []uint64{3000, 10, 3000, 10}, nil},
		"a burst beside full caches": {64000, []uint64{9000, 10}, nil},
	} {
		var b burst
		var allocated uint64
		var got []int
		for i, added := range test.added {
			if allocated += added << 10; b.ended(allocated, test.live<<10) {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: ends at %v, want %v", name, got, test.want)
		}
	}
}
