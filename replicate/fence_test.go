package replicate

import (
	"sync"
	"testing"
)

func TestEvidenceTakesEffectWhileDiskHangs(t *testing.T) {
	hanging, resume := make(chan struct{}), make(chan struct{})
	hangOnce := sync.OnceFunc(func() {
		close(hanging)
		<-resume
	})
	n := openNode(t, Config{Dir: t.TempDir(), BeforeWrite: func(what string) error {
		if what == "save "+fenceName {
			hangOnce()
		}
		return nil
	}})
	release := sync.OnceFunc(func() { close(resume) })
	defer release()

	var writers sync.WaitGroup
	writers.Go(n.Fence.NoteService)
	<-hanging

	want := Evidence{Cause: "its cluster was recovered"}
	writers.Go(func() { n.Fence.SetPeer(want) })
	waitFor(t, "the node is outdated", func() bool { return n.Fence.Err() != nil })

	release()
	writers.Wait()
	if got, err := SavedEvidence(n.config.Dir, n.Cluster()); err != nil || got != want {
		t.Errorf("SavedEvidence() = %+v, %v, want %+v", got, err, want)
	}
}
