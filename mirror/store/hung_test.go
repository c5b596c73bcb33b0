package store

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// A write that hangs for 30 s blocks all other writes until it ends. Reads are not delayed.
func TestHungDisk(t *testing.T) {
	for _, op := range []string{"create", "write", "fsync", "rename", "mkdir", "syncdir", "remove"} {
		t.Run(op, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testHung(t, op) })
		})
	}
}

func testHung(t *testing.T, op string) {
	s, d := openUnsafe(t, t.TempDir())
	held := put(t, s, []byte("held"))
	fault := disk.NewHealth()
	s.Share(fault)
	gate := make(chan bool)
	d.slow = op
	d.hang.Store(&gate)
	over := make(chan error, 1)
	go func() {
		if op == "remove" {
			over <- s.Remove(held.Digest)
			return
		}
		_, err := tryPut(s, []byte("new"))
		over <- err
	}()
	time.Sleep(disk.Hung - time.Second)
	if err := s.Err(); err != nil || s.Writing().Err() != nil {
		t.Errorf("writing ends too early: %v, %v", err, s.Writing().Err())
	}
	time.Sleep(2 * time.Second)
	if err := s.Err(); !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "hanging for 30s") || context.Cause(s.Writing()) != err {
		t.Errorf("Err() = %v, Writing ends with %v", err, context.Cause(s.Writing()))
	}
	if op != "remove" {
		if got, err := get(s, held); err != nil || string(got) != "held" {
			t.Errorf("what is stored is %q, %v", got, err)
		}
	}
	if _, err := s.Create(9); err != s.Err() {
		t.Errorf("Create on a disk that hangs: %v", err)
	}
	close(gate)
	if err := <-over; err != nil {
		t.Errorf("what hung and succeeds ends with %v", err)
	}
	if err := s.Err(); err != nil || s.Writing().Err() != nil {
		t.Errorf("writing does not go on: %v, %v", err, context.Cause(s.Writing()))
	}
	put(t, s, []byte("after"))
	synctest.Wait()
	if err := fault.Err(); err != nil {
		t.Errorf("a disk that hung counts as failed: %v", err)
	}
}

// A lack of file descriptors or memory fails only one draft, unless an fsync reports it.
func TestScarcityPasses(t *testing.T) {
	for _, errno := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM} {
		for _, op := range []string{"mkdir", "rename", "syncdir"} {
			s, d := openUnsafe(t, t.TempDir())
			d.note(func() { d.fail = failingOnce(op, &os.LinkError{Op: op + "at", Old: "x", New: "y", Err: errno}) })
			if _, err := tryPut(s, []byte("new")); !errors.Is(err, artifact.ErrUnavailable) || s.Err() != nil {
				t.Errorf("%s fails with %v: %v, the store says %v", op, errno, err, s.Err())
			}
			put(t, s, []byte("new"))
		}
	}
	if disk.IsTransient(&fs.PathError{Op: "sync", Path: "x", Err: syscall.ENOMEM}) {
		t.Error("an fsync that fails passes")
	}
}
