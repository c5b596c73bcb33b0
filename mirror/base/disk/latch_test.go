package disk

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// Writes pause while any operation waits, and stop permanently at the first failure.
func TestLatchPauses(t *testing.T) {
	l := NewLatch(time.Minute)
	log, term, fault := errors.New("no room for the log"), errors.New("no room for the term"), errors.New("fsync")
	writing := l.Writing()
	l.Pause("log", log)
	l.Pause("term", term)
	if context.Cause(writing) != log || l.Err() != log || l.Failed() != nil {
		t.Errorf("paused: Writing ends with %v, Err() = %v, Failed() = %v", context.Cause(writing), l.Err(), l.Failed())
	}
	l.Resume("log")
	l.Resume("log")
	if l.Paused() != term || l.Writing().Err() == nil {
		t.Errorf("one change still waits: Paused() = %v, Writing: %v", l.Paused(), l.Writing().Err())
	}
	l.Resume("term")
	if l.Err() != nil || l.Writing().Err() != nil {
		t.Errorf("nothing waits: Err() = %v, Writing: %v", l.Err(), l.Writing().Err())
	}
	_ = l.Fail(fault)
	l.Pause("log", log)
	l.Resume("log")
	if l.Fail(errors.New("another")) != fault || l.Err() != fault || context.Cause(l.Writing()) != fault {
		t.Errorf("after a fault: Err() = %v, Writing ends with %v", l.Err(), context.Cause(l.Writing()))
	}
	select {
	case <-l.Done():
	default:
		t.Error("Done is open after a fault")
	}
}

// A failure stops writes for all users of a disk, also if it came before Share. It is reported
// once.
func TestLatchesShareAFault(t *testing.T) {
	broken := errors.New("fsync")
	for name, late := range map[string]bool{"before": false, "after": true} {
		fault, log, blobs := NewHealth(), NewLatch(time.Minute), NewLatch(time.Minute)
		told := make(chan error, 9)
		fault.OnFailure(func(err error) { told <- err })
		if !late {
			_ = log.Fail(broken)
		}
		log.Share(fault)
		blobs.Share(fault)
		writing := blobs.Writing()
		if late {
			_ = log.Fail(broken)
		}
		_ = blobs.Fail(errors.New("another"))
		if blobs.Failed() != broken || blobs.Err() != broken || log.Err() != broken || context.Cause(writing) != broken {
			t.Errorf("a fault %s they share it: %v, %v, Writing ends with %v", name, blobs.Err(), log.Err(), context.Cause(writing))
		}
		if err := <-told; err != broken || len(told) > 0 {
			t.Errorf("a fault %s they share it is told as %v", name, err)
		}
	}
}

// All users of a disk see a hanging operation, until it ends.
func TestHangingIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, log, blobs := NewHealth(), NewLatch(time.Second), NewLatch(time.Second)
		log.Share(h)
		blobs.Share(h)
		go log.Watch("fsync", func() error { time.Sleep(3 * time.Second); return nil })
		time.Sleep(2 * time.Second)
		if err := h.Hanging(); err == nil || err != log.Err() || err != blobs.Hanging() || blobs.Err() != nil {
			t.Errorf("while the log hangs: %v, the log: %v, the blobs: %v, %v", err, log.Err(), blobs.Hanging(), blobs.Err())
		}
		time.Sleep(2 * time.Second)
		if err := h.Hanging(); err != nil {
			t.Errorf("after it: %v", err)
		}
	})
}
