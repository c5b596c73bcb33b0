package replicate

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/raftadapter"
)

// Close lets raft answer all futures, which it would forget at shutdown.
func TestCloseAnswersAll(t *testing.T) {
	simulate(t, func(t *testing.T) {
		applying, goOn := make(chan bool), make(chan bool)
		n := openNode(t, Config{Dir: t.TempDir(), OnListing: func(string) { applying <- true; <-goOn }})
		listing := artifact.Listing{Path: "example.com/a", Versions: []string{"v1.0.0"}, Listed: time.Unix(1, 0).UTC()}
		go n.Publisher.PublishListing(t.Context(), listing)
		<-applying

		var calls sync.WaitGroup
		for range 20 {
			calls.Go(func() {
				_, answer := raftadapter.Track(&n.core.futures, func() raft.Future { return n.core.raft.Barrier(0) })
				if err := <-answer; err != nil {
					t.Errorf("a barrier ends with %v, want nil", err)
				}
			})
		}
		synctest.Wait()
		calls.Go(func() {
			if err := n.Close(); err != nil {
				t.Errorf("Close() = %v", err)
			}
		})
		synctest.Wait()
		if isClosed(n.core.shutdown) {
			t.Error("raft shuts down before it has answered")
		}

		close(goOn)
		calls.Wait()
	})
}

// If the catalog takes longer than Close waits, no goroutine is left waiting for raft.
func TestAbandonedFuturesEnd(t *testing.T) {
	t.Parallel()
	applying, goOn := make(chan bool), make(chan bool)
	n := openNode(t, Config{Dir: t.TempDir(), OnListing: func(string) { applying <- true; <-goOn }})
	defer close(goOn)
	listing := artifact.Listing{Path: "example.com/a", Versions: []string{"v1.0.0"}, Listed: time.Unix(1, 0).UTC()}
	go n.Publisher.PublishListing(t.Context(), listing)
	<-applying
	var fs raftadapter.Futures
	_, answer := raftadapter.Track(&fs, func() raft.Future { return n.core.raft.Barrier(0) })
	if fs.Drain(time.Millisecond) {
		t.Fatal("a barrier was answered while the catalog was busy")
	}
	poll.WaitFor(t, "the end of the barrier", func() bool { return len(answer) > 0 })
	if err := <-answer; !errors.Is(err, raft.ErrRaftShutdown) {
		t.Errorf("the barrier ends with %v, want %v", err, raft.ErrRaftShutdown)
	}
}
