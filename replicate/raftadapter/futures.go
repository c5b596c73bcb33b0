package raftadapter

import (
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Futures tracks the raft futures that have not completed yet.
//
// When raft 1.7.3 shuts down, it never completes the futures of unapplied entries. The node
// therefore waits for all futures before it shuts raft down. The wait is short even without a
// quorum, because the leader then steps down when its lease expires, which fails its futures. If
// the wait still takes too long, the remaining futures fail with raft.ErrRaftShutdown.
type Futures struct {
	mu       sync.Mutex
	pending  int  // guarded by mu
	draining bool // guarded by mu; set by Drain to reject new operations
	// idle is created by Drain, and closed when the last pending future completes. It is guarded by
	// mu.
	idle chan struct{}

	// abandoned is closed if Drain times out, which makes all pending futures fail. It is created
	// on first use.
	abandoned chan struct{}
}

// Track calls f and returns its future, with a channel that receives the future's error. After
// Drain, it fails without calling f.
func Track[F raft.Future](fs *Futures, f func() F) (future F, answer <-chan error) {
	answered := make(chan error, 1)
	if !fs.begin() {
		answered <- raft.ErrRaftShutdown
		return future, answered
	}

	future = f()
	setShutdownChannel(future, fs.abandoned)
	go func() {
		defer fs.end()
		answered <- future.Error()
	}()
	return future, answered
}

// setShutdownChannel makes a future's Error method return once the given channel is closed. raft's
// futures have an exported ShutdownCh field for this, but raft leaves it nil. Their types are
// unexported, so the field is set using reflection.
func setShutdownChannel(future raft.Future, ended chan struct{}) {
	if v := reflect.Indirect(reflect.ValueOf(future)); v.Kind() == reflect.Struct {
		if field := v.FieldByName("ShutdownCh"); field.CanSet() && field.IsNil() {
			field.Set(reflect.ValueOf(ended))
		}
	}
}

func (fs *Futures) begin() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.draining {
		return false
	}

	if fs.abandoned == nil {
		fs.abandoned = make(chan struct{})
	}
	fs.pending++
	return true
}

func (fs *Futures) end() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.pending--
	if fs.pending == 0 && fs.idle != nil {
		close(fs.idle)
		fs.idle = nil
	}
}

// Drain rejects new raft operations and waits for the pending ones. It reports whether they
// completed within the timeout. It must be called only once.
func (fs *Futures) Drain(timeout time.Duration) bool {
	fs.mu.Lock()
	fs.draining = true
	idle := make(chan struct{})
	if fs.pending == 0 {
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
