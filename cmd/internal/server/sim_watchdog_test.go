package server

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// simWatchdog watches the clock of one synctest bubble from outside, in real time.
//
// The clock advances only when every goroutine of the bubble is durably blocked, and a wait for a
// sync.Mutex is not durable. If the holder of that mutex waits for a timer, the clock stops
// permanently. A real deadlock of mutexes looks the same, and both must fail the test.
//
// An overloaded machine also holds the clock up, but then some goroutine of the bubble is runnable.
// So the watchdog decides by the states of the goroutines, and not by a timeout.
type simWatchdog struct {
	interval time.Duration // of real time, between two samples
	maxBusy  time.Duration // of real time that goroutines may compute while the clock stands still

	bubble atomic.Pointer[string] // as goroutine dumps name it
	clock  atomic.Int64           // simulated time since the start, in nanoseconds
}

// simBlockedSamples is the number of equal samples in a row that prove a standstill. One is not
// enough, because a goroutine outside the bubble can hold a global mutex for a moment.
const simBlockedSamples = 5

// simBubble runs f on simulated time. If the bubble is stuck, simBubble prints its goroutines,
// removes the data directory dir and panics, because a blocked bubble cannot be ended.
func simBubble(t *testing.T, dir string, f func(t *testing.T, trace *simTrace)) {
	t.Helper()
	w := &simWatchdog{interval: time.Second, maxBusy: 5 * time.Minute}
	var trace atomic.Pointer[simTrace]
	done := make(chan struct{})
	var watching sync.WaitGroup
	defer watching.Wait()
	defer close(done)
	watching.Go(func() {
		report := w.watch(done)
		if report == "" {
			return
		}
		os.RemoveAll(dir)
		fmt.Fprintf(os.Stderr, "--- FAIL: %s: %s\n\nend of the trace:\n%s\n\n", t.Name(), report, trace.Load().tail(30))
		headline, _, _ := strings.Cut(report, "\n")
		panic(fmt.Sprintf("%s: %s; the goroutines are printed above", t.Name(), headline))
	})
	synctest.Test(t, func(t *testing.T) {
		trace.Store(newSimTrace())
		defer w.attach()()
		f(t, trace.Load())
	})
}

var simBubbleName = regexp.MustCompile(`, synctest bubble \d+\b`)

// attach publishes the clock of the caller's bubble until detach is called.
func (w *simWatchdog) attach() (detach func()) {
	header := make([]byte, 128)
	name := simBubbleName.FindString(string(header[:runtime.Stack(header, false)]))
	if name == "" {
		panic("the goroutine dump of this Go version does not name the synctest bubble")
	}
	w.bubble.Store(&name)
	begin, stop := time.Now(), make(chan struct{})
	go func() {
		for {
			select {
			case <-time.After(max(100*time.Millisecond, time.Since(begin)/1000)): // some tests sleep for years
				w.clock.Store(int64(time.Since(begin)))
			case <-stop:
				return
			}
		}
	}()
	return func() { close(stop) }
}

// watch runs outside the bubble. It returns a report with the bubble's goroutines if the bubble is
// stuck, and "" when done is closed.
func (w *simWatchdog) watch(done <-chan struct{}) string {
	var clock time.Duration
	var previous string // the goroutines of the last sample, if all were blocked
	equal, moved := 0, time.Now()
	for {
		select {
		case <-done:
			return ""
		case <-time.After(w.interval):
		}
		now := time.Duration(w.clock.Load())
		if now != clock || w.bubble.Load() == nil {
			clock, previous, moved = now, "", time.Now()
			continue
		}
		all := w.goroutines()
		switch stacks := all.stacks(); {
		case len(all) == 0 || slices.ContainsFunc(all, simGoroutine.active):
			previous = ""
		case stacks != previous:
			previous, equal = stacks, 1
		default:
			if equal++; equal >= simBlockedSamples {
				return all.report(fmt.Sprintf("simulated time stands still at %v, and all goroutines are blocked", clock))
			}
		}
		if time.Since(moved) > w.maxBusy {
			return all.report(fmt.Sprintf("simulated time has stood still at %v for %v of real time", clock, w.maxBusy))
		}
	}
}

// simGoroutine is one entry of a goroutine dump.
type simGoroutine struct {
	header string // goroutine 7 [sync.Mutex.Lock, synctest bubble 1]:
	stack  string
}

func (g simGoroutine) durable() bool { return strings.Contains(g.header, "(durable)") }

// simLockWait matches the states in which only another goroutine can wake a goroutine.
var simLockWait = regexp.MustCompile(`\[(sync\.|select|chan )`)

// active reports whether the goroutine runs, or waits for a processor, the kernel or the runtime.
func (g simGoroutine) active() bool { return !g.durable() && !simLockWait.MatchString(g.header) }

type simGoroutines []simGoroutine

// goroutines returns the goroutines of the bubble.
func (w *simWatchdog) goroutines() (all simGoroutines) {
	dump := make([]byte, 4<<20)
	n := runtime.Stack(dump, true)
	for ; n == len(dump); n = runtime.Stack(dump, true) {
		dump = make([]byte, 2*len(dump))
	}
	for entry := range strings.SplitSeq(string(dump[:n]), "\n\n") {
		if header, stack, _ := strings.Cut(entry, "\n"); simBubbleName.FindString(header) == *w.bubble.Load() {
			all = append(all, simGoroutine{header, stack})
		}
	}
	return all
}

func (all simGoroutines) stacks() string {
	var b strings.Builder
	for _, g := range all {
		b.WriteString(g.stack)
	}
	return b.String()
}

// simArguments matches the parts of a stack that differ between goroutines at the same place.
var simArguments = regexp.MustCompile(`(?m)\([^()]*\)$| in goroutine \d+$| \+0x[0-9a-f]+$`)

// report prints each distinct stack once. The goroutines that stop the clock come first.
func (all simGoroutines) report(headline string) string {
	var b strings.Builder
	b.WriteString(headline)
	for _, durable := range []bool{false, true} {
		var distinct simGoroutines
		count := map[string]int{}
		for _, g := range all {
			if g.durable() != durable {
				continue
			}
			g.stack = simArguments.ReplaceAllString(g.stack, "")
			if count[g.stack]++; count[g.stack] == 1 {
				distinct = append(distinct, g)
			}
		}
		b.WriteString(map[bool]string{false: "\n\nGoroutines that stop the clock:", true: "\n\nAll other goroutines:"}[durable])
		for _, g := range distinct {
			fmt.Fprintf(&b, "\n\n%s %d with this stack\n%s", g.header, count[g.stack], g.stack)
		}
	}
	return b.String()
}

func TestSimWatchdog(t *testing.T) {
	// Each body runs in a bubble until released is set from outside.
	spin := func(released *atomic.Bool, _ *sync.Mutex) {
		for !released.Load() {
			runtime.Gosched()
		}
	}
	for _, tt := range []struct {
		name    string
		maxBusy time.Duration
		body    func(released *atomic.Bool, held *sync.Mutex)
		want    string // regular expression
	}{
		{"a wait for a mutex", time.Hour, func(_ *atomic.Bool, held *sync.Mutex) {
			time.Sleep(3050 * time.Millisecond)
			held.Lock()
			defer held.Unlock()
		}, `(?s)^simulated time stands still at 3s.*stop the clock:\s+goroutine \d+ \[sync.Mutex.Lock.*TestSimWatchdog.*All other`},
		{"a busy bubble is not blocked", 100 * time.Millisecond, spin, `^simulated time has stood still at 0s for 100ms`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := &simWatchdog{interval: time.Millisecond, maxBusy: tt.maxBusy}
			var released atomic.Bool
			var held sync.Mutex
			held.Lock()
			report := make(chan string, 1)
			go func() {
				report <- w.watch(t.Context().Done())
				released.Store(true)
				held.Unlock()
			}()
			synctest.Test(t, func(*testing.T) {
				defer w.attach()()
				tt.body(&released, &held)
			})
			if got := <-report; !regexp.MustCompile(tt.want).MatchString(got) {
				t.Errorf("the report does not match %#q:\n%s", tt.want, got)
			}
		})
	}
}
