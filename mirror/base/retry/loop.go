package retry

import (
	"context"
	"math/rand/v2"
	"time"

	"modmirror/mirror/artifact"
)

// DefaultWindow outlasts a fault of half a minute, with time for the attempt after it.
const DefaultWindow = 35 * time.Second

// The pause between two attempts doubles from firstPause to longestPause. Each is shortened by up
// to a half at random, so that clients do not return together.
const (
	firstPause   = 50 * time.Millisecond
	longestPause = 3 * time.Second
)

// The least number of attempts, which are made even after the window, unless the host is down.
const (
	// minAttempts is needed because one download can take longer than the window before it fails.
	minAttempts = 3

	// minSingleAttempts applies while the failures are single ones. The host then answers in
	// between, so a slow request gets further with each attempt.
	minSingleAttempts = 6
)

// Loop repeats work that fails with a [Fault]. The zero value repeats nothing.
type Loop struct {
	Window time.Duration // how long failing work is repeated

	// Limit bounds the time of all attempts together, but never interrupts the first. 0 means no
	// limit.
	Limit time.Duration

	// Judge, if not nil, replaces [Of]. Work is repeated only if it returns a Fault for the error.
	Judge func(error) *Fault

	// Waits, if not nil, is called before each pause, with the error and the number of attempts so
	// far.
	Waits func(err error, attempts int)
}

// Do calls f until it succeeds, fails without a mark, or the window or ctx has ended. It returns
// the last error. f must be safe to repeat, and must use the context that it gets.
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
		ctx, cancel = context.WithDeadlineCause(ctx, start.Add(l.Limit), &artifact.BudgetError{Budget: l.Limit})
		defer cancel()
	}

	firstFailure := time.Now()
	for attempts := 1; err != nil; attempts++ {
		fault := l.judge(err)
		if fault == nil {
			break
		}

		wait, ok := l.pause(fault, firstFailure, attempts)
		if ok && l.Waits != nil && ctx.Err() == nil {
			l.Waits(err, attempts)
		}
		if !ok || !artifact.Sleep(ctx, wait) {
			return givenUp(err, fault, firstFailure)
		}
		err = f(ctx)
	}
	return err
}

func (l Loop) judge(err error) *Fault {
	if l.Judge != nil {
		return l.Judge(err)
	}
	return Of(err)
}

// pause returns the time until the next attempt. If ok is false, there is none.
func (l Loop) pause(f *Fault, firstFailure time.Time, attempts int) (wait time.Duration, ok bool) {
	end := firstFailure.Add(l.Window)
	single := f.counted && f.Since.IsZero() // a Host has seen no run of failures
	if attempts < minAttempts || single && attempts < minSingleAttempts {
		end = time.Now().Add(l.Window)
	}
	if down := f.Since.Add(l.Window); !f.Since.IsZero() && down.Before(end) {
		end = down
	}

	left, asked := time.Until(end), f.RetryIn()
	return min(asked+backoff(attempts), left), asked < left
}

func backoff(attempts int) time.Duration {
	d := min(firstPause<<min(attempts-1, 10), longestPause)
	return d - rand.N(d/2)
}

// givenUp returns the final error of a loop: err, with a Since no later than the first failure. An
// outer loop, such as that of an edge, then counts the time that has passed here.
func givenUp(err error, f *Fault, firstFailure time.Time) error {
	f = f.withErr(err)
	if f.Since.IsZero() || firstFailure.Before(f.Since) {
		f.Since = firstFailure
	}
	return f
}

// IsPaused reports whether a host has failed once, and asks for a pause that Do will wait out. If
// sent is false, the request of err was held back for that pause.
func (l Loop) IsPaused(err error) (paused, sent bool) {
	if !IsSingle(err) {
		return false, false
	}

	f := Of(err)
	return f.RetryIn() > 0 && f.RetryIn() < l.Window, !f.unsent
}

// briefWait is the longest Retry-After that Briefly waits for, and the time after which it begins
// no further attempt.
const briefWait = 2 * time.Second

// Briefly is [Loop.Do] for a caller that has an older answer to fall back on. It retries only after
// single failures, and returns as soon as the host is known to fail. So it may run inside Do.
func Briefly[T any](ctx context.Context, l Loop, f func(context.Context) (T, error)) (T, error) {
	start := time.Now()
	for attempts := 1; ; attempts++ {
		v, err := f(ctx)
		if l.Window <= 0 || !IsSingle(err) {
			return v, err
		}
		if attempts > failingAfter || time.Since(start) > briefWait {
			return v, err
		}

		asked := Of(err).RetryIn()
		if asked > briefWait || !artifact.Sleep(ctx, asked+backoff(attempts)) {
			return v, err
		}
	}
}
