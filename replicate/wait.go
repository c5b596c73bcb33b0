package replicate

import (
	"math/rand/v2"
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// futures tracks the raft futures that have not completed yet.
//
// When raft 1.7.3 shuts down, it never completes the futures of unapplied entries. The node
// therefore waits for all futures before it shuts raft down. Even a leader that cannot commit
// completes them, when its lease expires. If the wait takes too long, the remaining futures fail
// with raft.ErrRaftShutdown.
type futures struct {
	mu    sync.Mutex
	open  int  // guarded by mu
	ended bool // guarded by mu; set by drain to reject new operations
	// idle is created by drain, and closed when the last pending future completes. It is guarded by
	// mu.
	idle chan struct{}

	// abandoned is closed if drain times out, which makes all pending futures fail. It is created
	// on first use.
	abandoned chan struct{}
}

// track calls f and returns its future, with a channel that receives the future's error. After
// drain, it fails without calling f.
func track[F raft.Future](fs *futures, f func() F) (future F, answer <-chan error) {
	answered := make(chan error, 1)
	if !fs.begin() {
		answered <- raft.ErrRaftShutdown
		return future, answered
	}

	future = f()
	endWith(future, fs.abandoned)
	go func() {
		defer fs.end()
		answered <- future.Error()
	}()
	return future, answered
}

// endWith makes a future's Error method return once the given channel is closed. raft's futures
// have an exported ShutdownCh field for this, but raft leaves it nil. Their types are unexported,
// so the field is set using reflection.
func endWith(future raft.Future, ended chan struct{}) {
	if v := reflect.Indirect(reflect.ValueOf(future)); v.Kind() == reflect.Struct {
		if field := v.FieldByName("ShutdownCh"); field.CanSet() && field.IsNil() {
			field.Set(reflect.ValueOf(ended))
		}
	}
}

func (fs *futures) begin() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.ended {
		return false
	}

	if fs.abandoned == nil {
		fs.abandoned = make(chan struct{})
	}
	fs.open++
	return true
}

func (fs *futures) end() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.open--
	if fs.open == 0 && fs.idle != nil {
		close(fs.idle)
		fs.idle = nil
	}
}

// drain rejects new raft operations and waits for the pending ones. It reports whether they
// completed within the timeout. It must be called only once.
func (fs *futures) drain(timeout time.Duration) bool {
	fs.mu.Lock()
	fs.ended = true
	idle := make(chan struct{})
	if fs.open == 0 {
		close(idle)
	} else {
		fs.idle = idle
	}
	fs.mu.Unlock()

	select {
	case <-idle:
		return true
	case <-time.After(timeout):
		if fs.abandoned != nil {
			close(fs.abandoned)
		}
		return false
	}
}

// broadcast wakes all goroutines that wait for the next event. The zero value is ready.
type broadcast struct {
	mu sync.Mutex
	// ch is closed by the next call to wake, and is nil if nobody is waiting. It is guarded by mu.
	ch chan struct{}
}

func (b *broadcast) wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *broadcast) wake() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// backoff returns a jittered delay that grows exponentially with the number of attempts.
func backoff(try int) time.Duration {
	most := min(50*time.Millisecond<<min(try, 10), 2*time.Second)
	return most/2 + rand.N(most/2)
}
