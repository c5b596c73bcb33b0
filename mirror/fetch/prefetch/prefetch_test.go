package prefetch

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/fetch"
)

// The tests with a whole mirror are in package mirror.

var helloV = module.Version{Path: "example.com/hello", Version: "v1.0.0"}

func modFile(mv module.Version) File { return File{Module: mv, Kind: artifact.Mod} }

// bench is a Prefetcher whose fetches succeed at once.
type bench struct {
	*Prefetcher
	t       *testing.T
	reg     *prometheus.Registry
	fetches atomic.Int64
}

func newBench(t *testing.T) *bench {
	b := &bench{t: t, reg: prometheus.NewRegistry()}
	b.Prefetcher = New(Config{Flights: flight.NewGroup(flight.Limits{MaxFetches: 4}), Metrics: b.reg,
		Fetch: func(fetch.PrefetchRequest) ([]byte, artifact.Outcome, error) {
			b.fetches.Add(1)
			return nil, artifact.OutcomeFetched, nil
		}})
	t.Cleanup(func() { b.Stop(); b.Wait() })
	return b
}

// queueRequirements queues what follows from a go.mod that a new client has requested.
func (b *bench) queueRequirements(goMod []byte) {
	run := new(Run)
	run.Asked(modFile(helloV))
	b.enqueue(run, b.read(run, modFile(helloV), goMod))
}

// count returns how many files had that result.
func (b *bench) count(result string) float64 {
	families, err := b.reg.Gather()
	if err != nil {
		b.t.Fatal(err)
	}
	for _, m := range families[0].GetMetric() {
		if m.GetLabel()[0].GetValue() == result {
			return m.GetCounter().GetValue()
		}
	}
	return -1
}

// The queue is dropped when no client has asked for a while.
func TestLookAheadEndsWithTheBurst(t *testing.T) {
	a := newBench(t)
	a.demand.lastRequest = time.Now().Add(-2 * idleAfter)
	a.queueRequirements(requiring(2))
	a.dispatch()
	a.Wait()
	if n, dropped := a.fetches.Load(), a.count("dropped"); n != 0 || dropped != 2 {
		t.Errorf("%d files were fetched without a client, and %v dropped; want 0 and 2", n, dropped)
	}
}

// A client waits neither for the parsing of its own go.mod, nor for that of another.
func TestLookAheadParsesBesideTheClient(t *testing.T) {
	a := newBench(t)
	a.parseMu.Lock() // as for a go.mod that takes long
	for range maxParses + 1 {
		a.Served(a.Asked(t.Context(), modFile(helloV), false), modFile(helloV), requiring(1))
	}
	if n, dropped := len(a.parseSlots), a.count("dropped"); n != maxParses || dropped != 1 {
		t.Errorf("%d wait, %v were dropped", n, dropped)
	}
	a.parseMu.Unlock()
	if a.Wait(); a.fetches.Load() != 1 {
		t.Errorf("the requirement was fetched %d times", a.fetches.Load())
	}
}

// Prefetching pauses while clients have more than half of the slots.
func TestLookAheadGivesWay(t *testing.T) {
	a := newBench(t)
	a.demand.noteRequest(modFile(helloV))
	a.queueRequirements(requiring(1))
	var leave func()
	for range 3 {
		leave, _ = a.config.Flights.Small.Try(t.Context())
	}
	a.dispatch()
	if a.Wait(); a.fetches.Load() != 0 || len(a.queue) != 1 {
		t.Errorf("%d fetches with most slots taken, %d queued", a.fetches.Load(), len(a.queue))
	}
	leave()
	a.Asked(t.Context(), modFile(helloV), false)
	if a.Wait(); a.fetches.Load() != 1 {
		t.Errorf("%d fetches after the next request", a.fetches.Load())
	}
}

// requiring returns a go.mod with n requirements.
func requiring(n int) []byte {
	b := []byte("module example.com/old\n\nrequire (\n")
	for i := range n {
		b = fmt.Appendf(b, "\texample.com/m%d v1.0.0\n", i)
	}
	return append(b, ")\n"...)
}

func TestLookAheadIsBounded(t *testing.T) {
	a := newBench(t)
	a.queueRequirements(append(requiring(10), "//"+strings.Repeat("x", gomod.MaxRead)...))
	if len(a.queue) != 0 {
		t.Errorf("%d requirements of a huge go.mod are pending", len(a.queue))
	}
	a.queueRequirements(requiring(maxQueued - 10))
	a.queueRequirements(requiring(maxQueued + 100)) // only ten of these fit into the queue
	if dropped := a.count("dropped"); len(a.queue) != maxQueued || dropped != 100 {
		t.Errorf("%d are pending, %v were dropped; want %d, 100", len(a.queue), dropped, maxQueued)
	}
	a.queue = nil
	a.queueRequirements(requiring(maxQueued - 9))
	if len(a.queue) != 0 {
		t.Errorf("%d are pending that were looked ahead for already", len(a.queue))
	}
	a.queueRequirements([]byte(strings.ReplaceAll(string(requiring(3*maxQueued)), "/m", "/n")))
	if len(a.queue) != maxQueued {
		t.Errorf("%d are pending", len(a.queue))
	}
	a.queue = nil
}

// A prefetched file counts as useless if no client asks for it within ten minutes.
func TestLookAheadIsUseless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newBench(t)
		at := func(name string) File {
			return modFile(module.Version{Path: "example.com/" + name, Version: "v1.0.0"})
		}
		a.demand.notePrefetched(at("a"))
		a.demand.notePrefetched(at("b"))
		a.demand.noteRequest(at("b"))
		time.Sleep(usefulFor)
		a.demand.notePrefetched(at("c"))
		if n := a.count("useless"); n != 0 {
			t.Errorf("useless after just %v: %v", usefulFor, n)
		}
		time.Sleep(time.Nanosecond)
		a.demand.notePrefetched(at("d"))
		for end, want := range map[string]float64{"useless": 1, "useful": 1} {
			if n := a.count(end); n != want {
				t.Errorf("%s: %v, want %v", end, n, want)
			}
		}
	})
}

func TestFileThatWaitsForCommitFreesItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, committed := newBench(t), make(chan struct{})
		defer close(committed)
		a.config.Fetch = func(r fetch.PrefetchRequest) ([]byte, artifact.Outcome, error) {
			a.fetches.Add(1)
			a.Verified(r.Module, r.Kind, nil)
			<-committed
			return nil, artifact.OutcomeFetched, nil
		}

		a.Served(a.Asked(t.Context(), modFile(helloV), false), modFile(helloV), requiring(2*maxInFlight))
		synctest.Wait()
		if got := a.fetches.Load(); got != maxInFlight {
			t.Errorf("%d files are in flight, want %d", got, maxInFlight)
		}
	})
}

func TestNodesShareRequestsOnlyOfSpreadClients(t *testing.T) {
	for _, tt := range []struct {
		name        string
		used, hints int
		private     string
		async       bool
		prefetches  bool
	}{
		{"one node", 1, 1, "other.example", false, true},
		{"round robin", 3, 13, "other.example", false, true},
		{"private modules", 3, 0, "example.com", false, false},
		{"one node with async commits", 1, 1, "other.example", true, true},
		{"round robin with async commits", 3, 13, "other.example", true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			nodes, hints := []*bench{newBench(t), newBench(t), newBench(t)}, 0
			for _, from := range nodes {
				from.config.Private = private.Refused(tt.private)
				from.config.AsyncCommit = tt.async
				from.config.Share = func(h artifact.Hint) {
					hints++
					for _, to := range nodes {
						if to != from {
							to.Hinted(h)
						}
					}
				}
			}

			// In a round robin, no node gets enough zip requests to see a pattern.
			list := every(10, "v1.0.0")
			for i, mv := range list {
				nodes[i%tt.used].Asked(t.Context(), File{mv, info}, false)
			}
			for i, mv := range list[:minMatches] {
				nodes[i%tt.used].Asked(t.Context(), File{mv, zip}, false)
			}

			if hints != tt.hints {
				t.Errorf("%d hints, want %d", hints, tt.hints)
			}
			for i, n := range nodes {
				n.Wait()
				if got, want := n.fetches.Load() > 0, tt.prefetches && i < tt.used; got != want {
					t.Errorf("node %d prefetches: %v, want %v", i, got, want)
				}
			}
		})
	}
}
