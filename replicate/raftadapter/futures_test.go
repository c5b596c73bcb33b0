package raftadapter

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

var errDisk = errors.New("input/output error")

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
			synctest.Test(t, func(t *testing.T) {
				fs, l := &Futures{}, late(make(chan error, 1))
				_, first := Track(fs, func() late { return late(closedErrors()) })
				_, answer := Track(fs, func() late { return l })
				if err := <-first; err != nil {
					t.Fatal(err)
				}
				time.AfterFunc(c.answered, func() { l <- errDisk })
				begin := time.Now()
				if got := fs.Drain(c.patience); got != c.settled || time.Since(begin) != c.took {
					t.Errorf("settle() = %v after %v, want %v after %v", got, time.Since(begin), c.settled, c.took)
				}
				if _, err := Track(fs, func() late { t.Error("it is asked for more"); return nil }); !errors.Is(<-err, raft.ErrRaftShutdown) {
					t.Error("what is asked then is not refused")
				}
				if err := <-answer; err != errDisk {
					t.Errorf("answer: %v", err)
				}
			})
		})
	}
	if fs := (&Futures{}); !fs.Drain(time.Minute) {
		t.Error("what was never asked is not answered")
	}
}

func closedErrors() chan error {
	c := make(chan error)
	close(c)
	return c
}
