package replicate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/trace"
)

// diskGuard permanently stops all writes to the Raft log and the catalog at the first disk fault.
// See [disk.Latch].
//
// A full disk is not a fault: the write is retried, and other writers get an error meanwhile. A
// hanging disk is not a fault either, if the write succeeds in the end.
type diskGuard struct {
	*disk.Latch
	dir string // the data directory, for messages

	beforeWrite func(what string) error // see Config.BeforeWrite

	// steps has the step [trace.Store] while a write runs. A request that waits for a commit follows
	// it, so that a slow disk of this node does not look like a slow quorum.
	steps *trace.Trace
}

// newDiskGuard returns a guard that considers a write hung once it exceeds the given duration.
func newDiskGuard(dir string, hungLimit time.Duration) *diskGuard {
	_, steps := trace.Branch(context.Background())
	return &diskGuard{Latch: disk.NewLatch(hungLimit), dir: dir, steps: steps}
}

// errFull means that a write failed for lack of disk space and changed nothing.
var errFull = artifact.ErrNoSpace

// errNoResources means that a write failed for lack of file descriptors or memory. It wraps
// errFull, so that the write is retried.
var errNoResources error = noResourcesError{}

type noResourcesError struct{}

func (noResourcesError) Error() string { return "no file descriptors or memory" }
func (noResourcesError) Unwrap() error { return errFull }

// isFull reports whether a write was rejected for lack of disk space, and so can be retried.
//
// It returns false for an error from fsync, which must be treated as a disk fault. A network file
// system can accept a write and then discard the data for lack of space. Only the next fsync
// reports the loss, so a retry would appear to succeed.
func isFull(err error) bool {
	var pathErr *fs.PathError
	return errors.As(err, &pathErr) && (pathErr.Op == "write" || pathErr.Op == "truncate") &&
		disk.IsFull(pathErr.Err)
}

// fullRetryInterval is how long WriteRetrying waits between attempts.
const fullRetryInterval = time.Second

// WriteRetrying is like [diskGuard.Write], but retries while the disk is full. It gives up after a
// disk fault or when the shutdown channel is closed.
func (g *diskGuard) WriteRetrying(what string, shutdown <-chan struct{}, write func() error) error {
	for {
		err := g.Write(what, write)
		if !errors.Is(err, errFull) {
			g.Resume(what)
			return err
		}

		g.Pause(what, err)
		select {
		case <-time.After(fullRetryInterval):
		case <-shutdown:
			return err
		case <-g.Done():
			return g.Failed()
		}
	}
}

// StopWrites stops all writes. Only the first fault is kept.
func (g *diskGuard) StopWrites(err error) {
	_ = g.Fail(fmt.Errorf("this node stopped writing after a disk fault: %w: %w", err, artifact.ErrUnavailable))
}

// Write calls the given function, unless a disk fault has already stopped all writes. Any failure
// is treated as a disk fault, except for errors that match errFull. If the write hangs, the node
// gives up any leadership; see [Handover.beginHang].
func (g *diskGuard) Write(what string, write func() error) error {
	if err := g.Failed(); err != nil {
		return err
	}

	err := g.Watch(what, func() error {
		defer trace.Begin(trace.With(context.Background(), g.steps), trace.Store).End()
		if g.beforeWrite != nil {
			if err := g.beforeWrite(what); err != nil {
				return err
			}
		}
		return write()
	})

	switch {
	case err == nil:
		return g.Failed()
	case isFull(err) && g.Failed() == nil:
		return fmt.Errorf("%s: %w on the disk of %s: %w", what, errFull, g.dir, err)
	case disk.IsTransient(err) && g.Failed() == nil:
		return fmt.Errorf("%s: %w for the files of %s: %w", what, errNoResources, g.dir, err)
	}

	g.StopWrites(fmt.Errorf("%s: %w", what, err))
	return g.Failed()
}
