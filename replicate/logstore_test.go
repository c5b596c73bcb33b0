package replicate

import (
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// After a partition, heartbeats of several leaders arrive at once.
func TestStoredTermNeverFalls(t *testing.T) {
	s := &logStore{logBackend: raft.NewInmemStore(), latch: newLatch("", time.Minute)}
	s.running.Store(true)
	set := func(term uint64) {
		if err := s.SetUint64(keyCurrentTerm, term); err != nil {
			t.Error(err)
		}
	}
	var wg sync.WaitGroup
	for term := range uint64(9) {
		wg.Go(func() { set(term) })
	}
	wg.Wait()
	set(7)
	if got, err := s.GetUint64(keyCurrentTerm); got != 8 || err != nil {
		t.Errorf("the stored term is %d, %v; want 8", got, err)
	}
}
