package disk

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Goroutines get the lock one at a time, and simulated time advances while they wait.
func TestMutex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		var all sync.WaitGroup
		begin := time.Now()
		for range 5 {
			all.Go(func() {
				m.Lock()
				defer m.Unlock()
				time.Sleep(time.Second)
			})
		}
		all.Wait()
		if took := time.Since(begin); took != 5*time.Second {
			t.Errorf("five holders of one second each took %v, want 5s", took)
		}
	})
}
