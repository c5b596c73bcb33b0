package retry

import (
	"context"
	"math/rand/v2"
	"time"

	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
)

// DefaultWindow is how long a request is retried by default. It covers an outage of 30 seconds,
// plus time for one more attempt.
const DefaultWindow = 35 * time.Second

// The pause between attempts doubles from firstPause to longestPause. Random jitter shortens each
// pause by up to half, so that clients do not all retry at once.
const (
	firstPause   = 50 * time.Millisecond
	longestPause = 3 * time.Second
)

// The minimum number of attempts. Unless the host is down, this many attempts are made even if the
// retry window has expired.
const (
	// minAttempts ensures that a slow download is retried even if one attempt outlasts the window.
	minAttempts = 3

	// minIsolatedAttempts replaces minAttempts while the host fails only intermittently. An
	// operation that needs several requests then gets further with each attempt.
	minIsolatedAttempts = 6
)

// Loop retries an operation that fails with a [Fault]. The zero value never retries.
type Loop struct {
	Window time.Duration // how long to keep retrying

	// Limit bounds the total time of all attempts, but never interrupts the first attempt. 0 means
	// no limit.
	Limit time.Duration

	// Judge decides whether an error is retried. It returns a Fault to retry, or nil to give up.
	// The default is [Of].
	Judge func(error) *Fault

	// BeforePause, if not nil, is called before each pause, with the error and the number of
	// attempts so far.
	BeforePause func(err error, attempts int)

	// NoJitter gives each pause its full length, so that a run on a fake clock can be reproduced.
	NoJitter bool
}

// Do calls f until it succeeds or returns an error that is not transient, or until the retry window
// expires or ctx is done. It returns the last error. The function must be safe to retry, and must
// use the context passed to it.
func (l Loop) Do(ctx context.Context, f func(context.Context) error) error {
	if l.Window <= 0 {
		return f(ctx)
	}

	start := time.Now()
	err := f(ctx)
	if err == nil || l.judge(err) == nil {
		return err
	}

	if l.Limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, start.Add(l.Limit), &task.BudgetError{Budget: l.Limit})
		defer cancel()
	}

	firstFailure, attemptBegan := time.Now(), start
	for attempts := 1; err != nil; attempts++ {
		fault := l.judge(err)
		if fault == nil {
			break
		}

		// Confirming a suspected outage takes another attempt. That is not worth the client's time
		// if attempts are slow, for example because another source stalls.
		if time.Since(attemptBegan) > freshFor {
			fault = fault.withErr(err)
			fault.Since = fault.outageStart()
		}

		wait, ok := l.pause(fault, firstFailure, attempts)
		if !ok {
			return finalError(err, fault, firstFailure)
		}

		if l.BeforePause != nil && ctx.Err() == nil {
			l.BeforePause(err, attempts)
		}
		if !sleep(ctx, wait) {
			return finalError(err, fault, firstFailure)
		}

		attemptBegan = time.Now()
		err = f(ctx)
	}
	return err
}

// sleep pauses before another attempt. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	defer trace.Begin(ctx, trace.Retry).End()
	return task.Sleep(ctx, d)
}

func (l Loop) judge(err error) *Fault {
	if l.Judge != nil {
		return l.Judge(err)
	}
	return Of(err)
}

// pause returns the delay before the next attempt, or false if the loop should give up.
func (l Loop) pause(f *Fault, firstFailure time.Time, attempts int) (wait time.Duration, ok bool) {
	end := firstFailure.Add(l.Window)
	// The failure is isolated if the circuit breaker (see [Host]) has recorded it, and does not
	// consider the host to be failing repeatedly.
	isolated := f.counted && f.Since.IsZero()
	if attempts < minAttempts || isolated && attempts < minIsolatedAttempts {
		end = time.Now().Add(l.Window)
	}
	// If the host was already failing, the window is measured from the start of its outage.
	if down := f.Since.Add(l.Window); !f.Since.IsZero() && down.Before(end) {
		end = down
	}

	remaining := time.Until(end.Add(f.Grace))
	retryAfter := f.RetryIn()
	return min(retryAfter+l.backoff(attempts), remaining), retryAfter < remaining
}

// backoff returns the pause that follows the given number of failed attempts, with jitter.
func (l Loop) backoff(attempts int) time.Duration {
	const maxDoublings = 10 // keeps the shift from overflowing
	d := min(firstPause<<min(attempts-1, maxDoublings), longestPause)
	if l.NoJitter {
		return d
	}
	return d - rand.N(d/2)
}

// finalError returns the final error of a loop that has stopped retrying. It backdates the Fault to
// the loop's first failure if that is earlier. An outer retry loop, such as one on an edge, can
// then deduct the time spent here from its own retry window.
func finalError(err error, f *Fault, firstFailure time.Time) error {
	f = f.withErr(err)
	if f.Since.IsZero() || firstFailure.Before(f.Since) {
		f.Since = firstFailure
	}
	return f
}

// IsPaused reports whether err only means that the host has asked its clients to wait: err is an
// isolated failure (see [IsIsolated]), and its Retry-After is shorter than the retry window. In
// that case, sent reports whether the request reached the host, as opposed to being rejected by
// [Host.Admit].
func (l Loop) IsPaused(err error) (paused, sent bool) {
	if !IsIsolated(err) {
		return false, false
	}

	f := Of(err)
	return f.RetryIn() > 0 && f.RetryIn() < l.Window, !f.unsent
}

// briefWait is the time limit for the repeated retries of [Briefly]. It also does not wait for a
// Retry-After that is longer than this.
const briefWait = 2 * time.Second

// Briefly is like [Loop.Do], but for a caller that can fall back on an older answer. It retries
// only isolated failures, and returns as soon as the host is known to be failing. That makes it
// safe to nest inside Do.
func Briefly[T any](ctx context.Context, l Loop, f func(context.Context) (T, error)) (T, error) {
	start := time.Now()
	for attempts := 1; ; attempts++ {
		v, err := f(ctx)
		if l.Window <= 0 || !IsIsolated(err) {
			return v, err
		}

		limit := briefWait
		if attempts == 1 && !isTimeout(err) {
			limit = freshFor // a slow host gets one retry too
		}
		if attempts > failingAfter || time.Since(start) > limit {
			return v, err
		}

		retryAfter := Of(err).RetryIn()
		if retryAfter > briefWait || !sleep(ctx, retryAfter+l.backoff(attempts)) {
			return v, err
		}
	}
}
