package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store"
	"modmirror/mirror/web"
	"modmirror/replicate"
)

// Extra time that an exiting process waits for parts that hang in a disk call.
const (
	handOverWait = 10 * time.Second // for the transfer of the leadership
	HungWait     = 5 * time.Second  // for background work and requests
	closeWait    = 10 * time.Second // for Close; skipping Close is as safe as a crash
)

// diskWatch reports a disk that fails or hangs, and lets the process exit in spite of it.
type diskWatch struct {
	health   *disk.Health
	log      *slog.Logger
	activity *web.Activity
}

// onFault is called once, after the first failed write. All parts stop writing, because they share
// one disk. The node still serves stored modules.
func (d diskWatch) onFault(err error) {
	d.log.Error("the disk failed: nothing new is stored until the node restarts on a healthy disk; stored modules are still served", "err", err)
	d.activity.Alarm("the disk failed, nothing new is stored: %v", err)
}

// watchHangs logs when the disk begins to hang and when it recovers, until ctx ends.
func (d diskWatch) watchHangs(ctx context.Context) {
	for hung := false; artifact.Sleep(ctx, 2*time.Second); {
		err := d.health.Hanging()
		switch {
		case err != nil && !hung:
			d.log.Error("nothing new is stored while the disk hangs; stored modules are served, and writes resume automatically", "err", err)
			d.activity.Alarm("nothing new is stored for now: %v", err)
		case err == nil && hung && d.health.Err() == nil:
			d.log.Info("the disk responds, and new artifacts are stored again")
		}
		hung = err != nil
	}
}

// awaitFault waits for a disk fault and the transfer of the leadership, and returns the fault. If
// ctx ends before a fault, it returns nil.
func (d diskWatch) awaitFault(ctx context.Context, replica *replicate.Node) error {
	select {
	case <-d.health.Done():
	case <-ctx.Done():
		return nil
	}
	select {
	case <-replica.Left():
	case <-time.After(handOverWait):
	case <-ctx.Done():
	}
	return fmt.Errorf("the disk failed, and --exit-on-disk-fault is set: %w", d.health.Err())
}

// unlessHung returns the result of wait. If the disk has failed or hangs, it waits at most limit
// after the context over has ended. A system call may never return, and the process must still
// exit.
func (d diskWatch) unlessHung(over context.Context, limit time.Duration, what string, wait func() error) error {
	done := make(chan error, 1)
	go func() { done <- wait() }()
	select {
	case err := <-done:
		return err
	case <-over.Done():
	}
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(limit):
		}
		if err := d.health.Err(); err != nil {
			return fmt.Errorf("%s does not end: the disk failed while this process ran: %w", what, err)
		}
		if err := d.health.Hanging(); err != nil {
			return fmt.Errorf("%s does not end: %w", what, err)
		}
	}
}

// close calls closeParts, but does not wait for parts that hang in the disk.
func (d diskWatch) close(closeParts func() error) error {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	return d.unlessHung(now, closeWait, "a part of this mirror", closeParts)
}

func (n *Node) checkWritable() error {
	return cmp.Or(n.health.Err(), n.health.Hanging(), n.store.Err(), n.disk.Err(0))
}

// makeDataDir creates dir and checks that it is writable, so that the operator gets one clear
// error. A full disk is no error, because stored modules can still be served.
func makeDataDir(dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("--data-dir: %w", err)
	}
	f, err := os.CreateTemp(dir, ".write-test-")
	if disk.IsFull(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("--data-dir %s cannot be written: %w", dir, err)
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// slowestWrite returns the longest recent write of a blob or tile, or 0 if none was slow.
func (n *Node) slowestWrite() time.Duration {
	took := n.store.Slow()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, tiles := range n.tiles {
		took = max(took, tiles.Slow())
	}
	return took
}

func (n *Node) openStore() error {
	d := n.env.disk
	if d == nil {
		d = disk.New
	}
	store, err := store.OpenOn(n.config.DataDir, d)
	if err != nil {
		return dataDirError(n.config.DataDir, err)
	}
	n.mu.Lock()
	n.store = store
	n.mu.Unlock()
	n.closers = append(n.closers, n.store.Close)
	n.disk.Refused = n.store.Full
	n.metrics.MustRegister(n.disk)
	n.store.Share(n.health)
	return nil
}

func dataDirError(dir string, err error) error {
	if errors.Is(err, replicate.ErrLocked) {
		err = errors.New("another modmirror runs on this directory; stop it or choose another directory")
	}
	return fmt.Errorf("--data-dir %s: %w", dir, err)
}
