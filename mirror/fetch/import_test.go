package fetch

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type load struct{ answered atomic.Uint64 }

func (l *load) Busy() bool       { return false }
func (l *load) Answered() uint64 { return l.answered.Load() }

func TestImportYieldsToClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counts := new(load)
		im := NewImporter(&Fetcher{config: Config{Load: counts}})
		for requests, want := range map[uint64]time.Duration{0: 0, 1: importQuiet} {
			start := time.Now()
			counts.answered.Add(requests)
			for range 1000 {
				im.yieldToClients(t.Context())
			}
			if got := time.Since(start); got != want {
				t.Errorf("after %d requests, imports paused for %v, want %v", requests, got, want)
			}
		}
		for requests, want := range map[uint64]time.Duration{1: importPause, busyRequests: maxImportPauses * importPause} {
			took, start := make(chan time.Duration, 1), time.Now()
			counts.answered.Add(1)
			go func() {
				im.yieldToClients(t.Context())
				took <- time.Since(start)
			}()
			for len(took) == 0 {
				counts.answered.Add(requests)
				<-time.After(importPause / 4)
			}
			if got := <-took; got != want {
				t.Errorf("with %d requests in a pause, an import paused for %v, want %v", 4*requests, got, want)
			}
		}
	})
}
