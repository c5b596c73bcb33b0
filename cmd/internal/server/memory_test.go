package server

import (
	"context"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
)

// The live heap decides the memory limit, unless GOGC or GOMEMLIMIT is set.
func TestTuneGC(t *testing.T) {
	const untouched = 1 << 50
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(untouched))

	ctx, cancel := context.WithCancel(t.Context())
	cancel() // one round only
	limitWith := func(gogc, gomemlimit string) int64 {
		t.Setenv("GOGC", gogc)
		t.Setenv("GOMEMLIMIT", gomemlimit)
		tuneGC(ctx)
		return debug.SetMemoryLimit(untouched)
	}

	if limitWith("50", "") != untouched || limitWith("", "1TiB") != untouched {
		t.Error("GOGC or GOMEMLIMIT is set, and the limit changed")
	}
	if limit := limitWith("", ""); limit >= untouched || memoryLimit(3<<30) != 4<<30 {
		t.Errorf("the limit is %d, and with 3 GiB in use %d", limit, memoryLimit(3<<30))
	}

	big := make([]byte, 64<<20)
	runtime.GC()
	if live := liveBytes(); live < uint64(len(big)) || live > 1<<40 {
		t.Errorf("%d bytes in use", live)
	}
	runtime.KeepAlive(big)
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
		var b burstDetector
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
