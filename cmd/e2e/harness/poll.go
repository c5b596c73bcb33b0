package harness

import (
	"testing"
	"time"
)

// WaitUntil calls cond until it returns true or limit has passed, and reports whether it returned
// true. The delay between calls grows from 1 ms to 100 ms, so short waits end quickly and long
// waits use little CPU.
func WaitUntil(limit time.Duration, cond func() bool) bool {
	end := time.Now().Add(limit)
	for pause := time.Millisecond; !cond(); pause = min(pause*3/2, 100*time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
		<-time.After(pause)
	}
	return true
}

// WaitFor waits up to a minute for cond to return true, and fails the test if it does not.
func WaitFor(t testing.TB, what string, cond func() bool) {
	t.Helper()
	if !WaitUntil(time.Minute, cond) {
		t.Fatalf("waited a minute for %s", what)
	}
}
