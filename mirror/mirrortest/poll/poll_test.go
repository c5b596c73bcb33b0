package poll

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// recorder keeps the failure of a wait, and lets the test go on.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestTimeoutPrintsLastState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, start := &recorder{TB: t}, time.Now()
		seconds := func() int { return int(time.Since(start).Seconds()) }

		if got := WaitValue(r, "5 s", seconds, func(n int) bool { return n >= 5 }); got != 5 || r.failure != "" {
			t.Errorf("WaitValue = %d with the failure %q, want 5 and none", got, r.failure)
		}

		WaitValue(r, "the past", seconds, func(n int) bool { return n < 0 })
		if want := "waited 1m0s for: the past\nlast value: 65"; r.failure != want {
			t.Errorf("WaitValue fails with %q, want %q", r.failure, want)
		}

		WaitFor(r, "the past", func() bool { return seconds() < 0 }, func() string { return fmt.Sprint(seconds()) })
		if want := "waited 1m0s for: the past\n125"; r.failure != want {
			t.Errorf("WaitFor fails with %q, want %q", r.failure, want)
		}
	})
}
