package peer

import (
	"context"
	"sync"
	"time"
)

const (
	rttRequests = 4
	rttTimeout  = 5 * time.Second // overall timeout for the measurement
)

// LongestTrip measures the round-trip time to each member and returns the longest, or 0 if no
// member responds.
func (l *Link) LongestTrip(ctx context.Context, members []Member) (longest time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, rttTimeout)
	defer cancel()

	var mu sync.Mutex // guards longest
	var wg sync.WaitGroup
	for _, m := range members {
		if m.ID == l.Self().Node {
			continue
		}
		wg.Go(func() {
			took := l.measureRTT(ctx, m)
			mu.Lock()
			defer mu.Unlock()
			longest = max(longest, took)
		})
	}

	wg.Wait()
	return longest
}

// measureRTT measures the round-trip time to a member as the fastest of a few requests, or returns
// 0 if that fails. Requests that may have had to open a connection are ignored.
func (l *Link) measureRTT(ctx context.Context, m Member) (trip time.Duration) {
	connected := false
	for range rttRequests {
		begin := time.Now()
		_, err := l.Call(ctx, Request{Node: m.ID, Addr: m.Address, Path: "/v1/form"}, nil, maxFormMessage)
		took := time.Since(begin)

		shortest := trip == 0 || took < trip
		if err == nil && connected && shortest {
			trip = took
		}
		connected = err == nil
	}
	return trip
}
