package layout

import (
	"testing"
	"time"
)

func TestNumbersForPeople(t *testing.T) {
	for d, want := range map[time.Duration]string{-time.Hour: "now", time.Second: "now", 99 * time.Second: "99 s ago", 100 * time.Second: "1 min ago", 99*time.Minute + 59*time.Second: "99 min ago",
		100 * time.Minute: "1 h ago", 47 * time.Hour: "47 h ago", 48 * time.Hour: "2 days ago"} {
		if got := age(d); got != want {
			t.Errorf("age(%v) = %q, want %q", d, got, want)
		}
	}
	for n, want := range map[int64]string{0: "0", 999: "999", 1000: "1\u202f000", -1234567: "-1\u202f234\u202f567"} {
		if got := groupDigits(n); got != want {
			t.Errorf("grouped(%d) = %q, want %q", n, got, want)
		}
	}
}
