package mirror

import "testing"

// BenchmarkCount measures all that the dashboard adds to a hit.
func BenchmarkCount(b *testing.B) {
	traffic, w := new(Traffic), &response{class: classMod, sent: 100}
	for b.Loop() {
		traffic.count(w.class, w, nil, LatencyStep)
	}
}
