package replicate

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
)

func TestOnlyLastingFailuresOfCommitsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w commitWatch
		attempts := func(n int, err error) {
			for range n {
				w.begin()
				w.end(err)
				time.Sleep(5 * time.Second)
			}
		}
		want := func(after string, want bool) {
			t.Helper()
			if got := w.isFailing(); got != want {
				t.Errorf("after %s: isFailing = %v, want %v", after, got, want)
			}
		}

		attempts(5, artifact.ErrConflict)
		want("refusals", false)
		attempts(3, ErrTooFewAcks)
		want("failures for 10 s", false)
		attempts(1, artifact.ErrNoQuorum)
		want("failures for 15 s", true)
		attempts(1, context.Canceled)
		want("a canceled attempt", true)
		attempts(1, nil)
		want("a commit", false)

		attempts(5, ErrTooFewAcks)
		time.Sleep(failingPeriod)
		want("a time without attempts", false)

		w.begin()
		want("the start of an attempt", false)
		time.Sleep(failingPeriod)
		want("a long wait", true)
		w.reset()
		want("an election", false)
	})
}
