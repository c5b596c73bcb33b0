package fairshare

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewAttempts(2, time.Minute)
		expect := func(key string, waits ...time.Duration) {
			t.Helper()
			for _, want := range waits {
				if wait, ok := a.Take(key, time.Now()); wait != want || ok != (want == 0) {
					t.Fatalf("Take(%q) = %v, %v, want a wait of %v", key, wait, ok, want)
				}
			}
		}

		expect("a", 0, 0, time.Minute, time.Minute)
		expect("b", 0)

		a.Refund("a")
		expect("a", 0, time.Minute)

		time.Sleep(90 * time.Second)
		expect("a", 0, 30*time.Second)

		time.Sleep(time.Hour)
		expect("a", 0, 0, time.Minute)
	})
}

func TestAttemptsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewAttempts(1, time.Minute)
		for i := range maxAttemptKeys + 100 {
			a.Take(strconv.Itoa(i), time.Now())
		}
		if n := len(a.fullAt); n > maxAttemptKeys || n < maxAttemptKeys-100 {
			t.Errorf("%d keys are remembered, want nearly %d", n, maxAttemptKeys)
		}

		time.Sleep(time.Minute)
		for i := range 200 {
			a.Take("new "+strconv.Itoa(i), time.Now())
		}
		if n := len(a.fullAt); n != 200 {
			t.Errorf("%d keys are remembered, want only the 200 that must wait", n)
		}
	})
}
