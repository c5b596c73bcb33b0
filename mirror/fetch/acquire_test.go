package fetch

import (
	"testing"

	"modmirror/mirror/artifact"
)

// A waiting request ends the rate limit, whether it came before or after the flight began. A
// request that has left does not.
func TestHurried(t *testing.T) {
	isHurried := func(b *artifact.Background) bool {
		select {
		case <-b.Promoted():
			return true
		default:
			return false
		}
	}
	h := newPriorities()
	done := h.addWaiter("a")
	other := h.addWaiter("a")
	done()
	b, end := h.begin("a")
	if !isHurried(b) {
		t.Error("who waited before is not noticed")
	}
	end()
	other()
	b, end = h.begin("a")
	if isHurried(b) {
		t.Error("who has gone hurries")
	}
	h.addWaiter("b")()
	if isHurried(b) {
		t.Error("who waits for something else hurries")
	}
	h.addWaiter("a")()
	if !isHurried(b) {
		t.Error("who comes later is not noticed")
	}
	end()
	if len(h.waiting)+len(h.throttled) > 0 {
		t.Errorf("it remembers %v, %v", h.waiting, h.throttled)
	}
}
