package stall

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestTrickleDoesNotRestartBudget(t *testing.T) {
	const size, budget = 1 << 20, 90 * time.Second
	for rate, want := range map[int]time.Duration{MinRate: size / MinRate * time.Second, MinRate - 1: budget} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			ctx, cancel := WithBudget(t.Context(), budget)
			defer cancel()

			_, err := io.Copy(io.Discard, Reporting(ctx, &link{ctx: ctx, step: rate, left: size, pause: time.Second}))
			if took := time.Since(start); took != want {
				t.Errorf("%d bytes a second: ended after %v with %v, want %v", rate, took, err, want)
			}
		})
	}
}
