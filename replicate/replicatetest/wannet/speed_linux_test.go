//go:build wan && bench

package wannet

import (
	"testing"
	"time"
)

// The network itself is no bottleneck: it carries more than 300 Mbit/s within a zone, and a delay
// of 80 ms is accurate.
func TestOwnSpeed(t *testing.T) {
	n, h := pair(t)
	n.Both("a", "b", Policy{Delay: 40 * time.Millisecond, Rate: 100e6, Queue: 1 << 20})
	near, far := connect(t, h["a1"], h["a2"])
	const size = 256 << 20
	if rate := size * 8 / transfer(t, near, far, size).Seconds() / 1e6; rate < 300 {
		t.Errorf("within a zone: %.0f Mbit/s", rate)
	} else {
		t.Logf("within a zone: %.0f Mbit/s", rate)
	}
	if carried := n.Between("a1", "a2").Delivered.Bytes; carried < size {
		t.Errorf("of %d bytes within a zone, %d are counted", size, carried)
	}
	near, far = connect(t, h["a1"], h["a2"])
	inside := pings(t, near, far, 200)
	near, far = connect(t, h["a1"], h["b1"])
	across := pings(t, near, far, 25)
	t.Logf("round trips within a zone: median %v, longest %v; across: median %v, shortest %v, longest %v", inside[100], inside[199], across[12], across[0], across[24])
	if inside[100] > 2*time.Millisecond || across[0] < 80*time.Millisecond || across[2] > 85*time.Millisecond { // slower pings may have waited for a processor
		t.Errorf("80 ms are %v to %v, 0 are %v", across[0], across[24], inside[100])
	}
	near, far = connect(t, h["a1"], h["b1"])
	rate := 48 << 20 * 8 / transfer(t, near, far, 48<<20).Seconds() / 1e6
	t.Logf("across: %.1f of 100 Mbit/s, %+v", rate, n.Between("a1", "b1"))
	if rate < 70 || rate > 100 {
		t.Errorf("across: %.1f of 100 Mbit/s", rate)
	}
}
