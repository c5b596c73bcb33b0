package server

import (
	"context"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"modmirror/mirror/base/task"
)

// gcInterval is the time between two checks of the heap.
const gcInterval = time.Second

// usualMemory is the default soft memory limit. It leaves enough of a 512 MiB budget for the
// executable and for git processes.
const usualMemory = 384 << 20

// memoryLimit returns the value for debug.SetMemoryLimit. It grows with a large live heap, so that
// the collector does not run all the time.
func memoryLimit(live uint64) int64 {
	return max(usualMemory, int64(min(live, math.MaxInt64/2))/3*4)
}

// tuneGC adapts the soft memory limit to the heap size, and returns memory to the OS after each
// burst of activity. It runs until ctx is done. If GOGC is set, it does nothing. If GOMEMLIMIT is
// set, it leaves the memory limit alone.
func tuneGC(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}

	var b burstDetector
	var limit int64
	for {
		live := liveBytes()
		wanted := memoryLimit(live + heapBytes("/memory/classes/heap/stacks:bytes"))
		tolerance := float64(limit) / 20 // ignore changes of up to 5%
		if math.Abs(float64(wanted-limit)) > tolerance && os.Getenv("GOMEMLIMIT") == "" {
			debug.SetMemoryLimit(wanted)
			limit = wanted
		}

		if b.ended(heapBytes("/gc/heap/allocs:bytes"), live) {
			debug.FreeOSMemory()
		}

		if !task.Sleep(ctx, gcInterval) {
			return
		}
	}
}

// burstDetector detects the end of a period of heavy allocation, so that memory can be released
// promptly. Left alone, an idle process collects garbage only every two minutes, and even then
// holds on to the freed memory.
type burstDetector struct {
	lastAllocated uint64 // total bytes allocated as of the previous call
	size          uint64 // bytes allocated in the busy intervals of this burst
	idleLeft      int    // idle intervals remaining before the burst counts as over
	pastStartup   bool   // whether the initial burst at startup is over
}

const (
	// quietBytes is the allocation per gcInterval below which the process counts as idle.
	quietBytes = 1 << 20
	// burstBytes is how much a burst of activity must allocate to justify forcing a garbage
	// collection when it ends.
	burstBytes = 4 << 20
	// burstPause is how many quiet intervals may occur within one burst. Releasing memory too early
	// is costly: getting it back from the OS lowers throughput by 4% for one second.
	burstPause = 5
)

// ended updates the detector's state and reports whether a burst of allocation has just ended, in
// which case the caller forces a garbage collection. It is called once per gcInterval with the
// total bytes allocated so far. Bursts smaller than the live heap are ignored, so the extra
// collection costs no more than the runtime's default pacing would.
func (b *burstDetector) ended(allocated, live uint64) bool {
	added := allocated - b.lastAllocated
	size := b.size
	b.lastAllocated = allocated

	if added >= quietBytes {
		b.size = size + added
		b.idleLeft = burstPause
		return false
	}
	// Wait for several idle intervals, except after startup, when memory is released at the first
	// one.
	if b.pastStartup && b.idleLeft > 0 {
		b.idleLeft--
		return false
	}

	b.size = 0
	b.pastStartup = true
	return size >= max(burstBytes, live)
}

func liveBytes() uint64 { return heapBytes("/gc/heap/live:bytes") }

// heapBytes reads a runtime metric. It returns math.MaxUint64 if the runtime does not provide it.
func heapBytes(metric string) uint64 {
	s := []metrics.Sample{{Name: metric}}
	metrics.Read(s)
	if s[0].Value.Kind() != metrics.KindUint64 {
		return math.MaxUint64
	}
	return s[0].Value.Uint64()
}
