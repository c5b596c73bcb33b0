package cluster

import (
	"testing"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/replicate"
)

func TestStatusDoesNotWaitUntilEvidenceIsSaved(t *testing.T) {
	g := newRig(t)
	s := newSuccession(g.raft.Members, g.raft.Replica.Fence)

	// This is the state during judge, while the disk hangs.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fence.SetPeer(replicate.Evidence{Cause: "its cluster was recovered"})

	checked := make(chan struct{})
	go func() {
		defer close(checked)
		s.check(new(problem.List))
	}()

	select {
	case <-checked:
	case <-time.After(30 * time.Second):
		t.Error("check waits for the lock, want it to return")
	}
}
