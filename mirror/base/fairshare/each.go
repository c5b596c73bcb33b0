package fairshare

import (
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// Each calls f for 0 to n-1, up to limit at a time, and waits for all calls. It reuses its
// goroutines, because growing a new stack can cost more than a short call. If f panics, Each
// panics in the caller's goroutine, where a request can recover.
func Each(n, limit int, f func(i int)) {
	var next atomic.Int64
	var panicked atomic.Value
	var wg sync.WaitGroup
	for range min(n, limit) {
		wg.Go(func() {
			defer func() {
				if p := recover(); p != nil {
					panicked.Store(fmt.Sprintf("%v\n%s", p, debug.Stack()))
				}
			}()
			for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
				f(i - 1)
			}
		})
	}

	wg.Wait()
	if p := panicked.Load(); p != nil {
		panic(p)
	}
}
