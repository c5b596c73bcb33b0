package cluster

import (
	"testing"
	"time"
)

func TestOneWrongClockIsOutvoted(t *testing.T) {
	const h = time.Hour
	for _, c := range []struct {
		others []time.Duration
		want   time.Duration
	}{
		{nil, 0},
		{[]time.Duration{-time.Second, -9 * h}, 0},
		{[]time.Duration{9 * h, 0}, 0},
		{[]time.Duration{-9 * h, -9 * h}, -9 * h},
		{[]time.Duration{9 * h, 9 * h}, 9 * h},
		{[]time.Duration{9 * h}, 0},
	} {
		if got := clockCorrection(c.others); got != c.want {
			t.Errorf("correction(%v) = %v, want %v", c.others, got, c.want)
		}
	}
}
