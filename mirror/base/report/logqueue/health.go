package logqueue

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"time"
)

const (
	stallTime = 5 * time.Second // a write that takes this long makes the log unhealthy
	dropTime  = time.Minute     // how long the log stays unhealthy after a dropped line
)

// Health tracks whether writes to a log stall, fail or drop lines. The zero value is ready to use.
type Health struct {
	mu        sync.Mutex // guards the fields below
	began     time.Time  // start time of the write in progress, or zero if there is none
	err       error      // the error of the last write
	dropped   int64
	droppedAt time.Time
}

// Write writes p to w, and records the outcome. Only one call may run at a time.
func (h *Health) Write(w io.Writer, p []byte) (int, error) {
	h.mu.Lock()
	h.began = time.Now()
	h.mu.Unlock()

	n, err := w.Write(p)

	h.mu.Lock()
	defer h.mu.Unlock()
	h.began = time.Time{}
	h.err = err
	return n, err
}

// Drop records that lines were dropped.
func (h *Health) Drop(lines int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dropped += int64(lines)
	h.droppedAt = time.Now()
}

// Dropped returns the total number of dropped lines.
func (h *Health) Dropped() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dropped
}

// Err returns an error if the log is stalled, is failing, or has recently dropped lines. The text
// has no subject and no file name: the caller puts words such as "the access log" in front of it.
func (h *Health) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()

	cause := h.err
	if e, ok := errors.AsType[*fs.PathError](cause); ok {
		cause = e.Err
	}

	switch {
	case !h.began.IsZero() && time.Since(h.began) >= stallTime:
		return errors.New("takes no more lines")
	case cause != nil:
		return fmt.Errorf("cannot be written (%w)", cause)
	case h.dropped > 0 && time.Since(h.droppedAt) < dropTime:
		return errors.New("has lost lines within the last minute")
	}
	return nil
}
