// Package poll lets a test wait for the result of background work. It imports no package of ours,
// so every test can use it.
//
// The functions also work on the fake clock of [testing/synctest], where each pause lets timers
// fire. If the work needs no time to pass, call synctest.Wait instead.
package poll

import (
	"strings"
	"testing"
	"time"
)

// timeout is the default limit. It is long, because a busy machine can stall for seconds.
const timeout = time.Minute

// WaitFor waits up to a minute for cond to return true. On timeout, it fails the test, and prints
// what it waited for and the result of each state function.
func WaitFor(t testing.TB, what string, cond func() bool, state ...func() string) {
	t.Helper()
	WaitWithin(t, timeout, what, cond, state...)
}

// WaitWithin is [WaitFor] with another limit.
func WaitWithin(t testing.TB, limit time.Duration, what string, cond func() bool, state ...func() string) {
	t.Helper()
	if WaitUntil(limit, cond) {
		return
	}

	var last strings.Builder
	for _, describe := range state {
		last.WriteString("\n" + describe())
	}
	t.Fatalf("waited %v for: %s%s", limit, what, &last)
}

// WaitValue waits up to a minute for get to return a value that satisfies ok, and returns that
// value. On timeout, it fails the test and prints the last value.
func WaitValue[T any](t testing.TB, what string, get func() T, ok func(T) bool) T {
	t.Helper()
	var last T
	satisfied := func() bool {
		last = get()
		return ok(last)
	}

	if !WaitUntil(timeout, satisfied) {
		t.Fatalf("waited %v for: %s\nlast value: %+v", timeout, what, last)
	}
	return last
}

// WaitUntil calls cond until it returns true or limit has passed, and reports whether it returned
// true. The pause between calls grows from 1 ms to 100 ms, so short waits end quickly and long
// waits use little CPU.
func WaitUntil(limit time.Duration, cond func() bool) bool {
	end := time.Now().Add(limit)
	for pause := time.Millisecond; !cond(); pause = min(pause*3/2, 100*time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}
