package task

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
)

// Many goroutines sleep at once, because timers would then crash the race detector. See [Sleep].
func TestSleepOfZeroOnlyChecksContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		canceled, cancel := context.WithCancel(t.Context())
		cancel()

		var sleepers sync.WaitGroup
		for range 8 {
			sleepers.Go(func() {
				for range 10_000 {
					if !Sleep(t.Context(), 0) {
						t.Error("Sleep returned false with a live context")
						return
					}
				}
				if Sleep(canceled, 0) {
					t.Error("Sleep returned true with a canceled context")
				}
			})
		}
		sleepers.Wait()
	})
}
