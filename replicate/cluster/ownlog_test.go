package cluster

import (
	"slices"
	"testing"
)

// Right after an election, the polled statuses do not show the new leader or its progress yet.
func TestLaggingNodeAsksTheLeaderThatRaftKnows(t *testing.T) {
	var c fakeCluster
	for i, id := range []string{"leader", "behind", "ahead", "unreachable"} {
		var status Status
		status.Applied = uint64(i)
		c.add(id, 0, status)
	}
	c.rows[0].Leader = true
	c.seen[3].Healthy = false

	var got []string
	for _, m := range c.members().mostCurrent() {
		got = append(got, m.ID)
	}

	if want := []string{"leader", "ahead", "behind"}; !slices.Equal(got, want) {
		t.Errorf("mostCurrent() = %q, want %q", got, want)
	}
}
