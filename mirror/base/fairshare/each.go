package fairshare

import (
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// Each calls f(i) for every i from 0 to n-1, with at most limit calls running at once, and waits
// for them all. It reuses goroutines, because growing a new stack can cost more than a short call.
// If f panics, Each panics in the caller's goroutine, where the request handler can recover.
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
