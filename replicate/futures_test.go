package replicate

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// late is a future that the test answers.
type late chan error

func (l late) Error() error { return <-l }

func TestFuturesSettle(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		answered time.Duration
		patience time.Duration
		settled  bool
		took     time.Duration
	}{
		{"in time", time.Second, time.Minute, true, time.Second},
		{"late", time.Hour, time.Minute, false, time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				fs, l := &futures{}, late(make(chan error, 1))
				_, first := track(fs, func() late { return late(closedErrors()) })
				_, answer := track(fs, func() late { return l })
				if err := <-first; err != nil {
					t.Fatal(err)
				}
				time.AfterFunc(c.answered, func() { l <- errDisk })
				begin := time.Now()
				if got := fs.drain(c.patience); got != c.settled || time.Since(begin) != c.took {
					t.Errorf("settle() = %v after %v, want %v after %v", got, time.Since(begin), c.settled, c.took)
				}
				if _, err := track(fs, func() late { t.Error("it is asked for more"); return nil }); !errors.Is(<-err, raft.ErrRaftShutdown) {
					t.Error("what is asked then is not refused")
				}
				if err := <-answer; err != errDisk {
					t.Errorf("answer: %v", err)
				}
			})
		})
	}
	if fs := (&futures{}); !fs.drain(time.Minute) {
		t.Error("what was never asked is not answered")
	}
}

func closedErrors() chan error {
	c := make(chan error)
	close(c)
	return c
}

// Close lets raft answer all futures, which it would forget at shutdown.
func TestCloseAnswersAll(t *testing.T) {
	t.Parallel()
	applying, goOn := make(chan bool), make(chan bool)
	n := openNode(t, Config{Dir: t.TempDir(), OnListing: func(string) { applying <- true; <-goOn }})
	published := make(chan error, 1)
	go func() {
		published <- n.Publisher.PublishListing(t.Context(), artifact.Listing{Path: "example.com/a", Versions: []string{"v1.0.0"}, Listed: time.Unix(1, 0).UTC()})
	}()
	select {
	case <-applying:
	case err := <-published:
		t.Fatal(err)
	}
	for range 20 {
		go n.core.barrier(t.Context())
	}
	open := func() int {
		n.core.futures.mu.Lock()
		defer n.core.futures.mu.Unlock()
		return n.core.futures.pending
	}
	poll.WaitFor(t, "barriers", func() bool { return open() == 21 })
	closed := make(chan error)
	go func() { closed <- n.Close() }()
	poll.WaitFor(t, "the end", func() bool {
		n.core.futures.mu.Lock()
		defer n.core.futures.mu.Unlock()
		return n.core.futures.draining || n.core.raft.State() == raft.Shutdown
	})
	close(goOn)
	if err := <-closed; err != nil || open() != 0 {
		t.Errorf("Close() = %v, %d are not answered", err, open())
	}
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
	var fs futures
	_, answer := track(&fs, func() raft.Future { return n.core.raft.Barrier(0) })
	if fs.drain(time.Millisecond) {
		t.Fatal("a barrier was answered while the catalog was busy")
	}
	poll.WaitFor(t, "the end of the barrier", func() bool { return len(answer) > 0 })
	if err := <-answer; !errors.Is(err, raft.ErrRaftShutdown) {
		t.Errorf("the barrier ends with %v, want %v", err, raft.ErrRaftShutdown)
	}
}
