package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/web"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// These timeouts let the process exit even if a component is stuck in a disk operation.
const (
	// handOverWait is how long to wait for Raft leadership to move to another node.
	handOverWait = 10 * time.Second
	// HungWait is the extra time allowed for background work and requests to finish.
	HungWait = 5 * time.Second
	// closeWait is how long to wait for the node to close. Giving up is no worse than a crash.
	closeWait = 10 * time.Second
)

// diskWatch reports a disk that fails or hangs, and keeps such a disk from blocking shutdown.
type diskWatch struct {
	dataDir  string
	health   *disk.Health
	log      *slog.Logger
	activity *web.Activity
}

// onFault is called once, after the first failed write. All components stop writing, because they
// share one disk. The node still serves stored modules.
func (d diskWatch) onFault(err error) {
	d.log.Error("the disk failed: nothing new is stored until the node restarts on a healthy disk; stored modules are still served",
		"err", err)
	d.activity.Alarm("the disk failed, nothing new is stored: %v", err)
}

// watchHangs logs a message whenever the disk hangs or recovers. It runs until ctx is done.
func (d diskWatch) watchHangs(ctx context.Context) {
	hung := false
	for task.Sleep(ctx, 2*time.Second) {
		err := d.health.Hanging()
		switch {
		case err != nil && !hung:
			d.log.Error("nothing new is stored while the disk hangs; stored modules are served, and writes resume automatically",
				"err", err)
			d.activity.Alarm("nothing new is stored for now: %v", err)
		case err == nil && hung && d.health.Err() == nil:
			d.log.Info("the disk responds, and new artifacts are stored again")
		}
		hung = err != nil
	}
}

const diskProbeInterval = 10 * time.Second

// probeDisk keeps the count of voters that can write true while the cluster is idle, which is when
// operators restart nodes. It runs until ctx is done.
func probeDisk(ctx context.Context, blobs *store.Store, replica *replicate.Node) {
	for task.Sleep(ctx, diskProbeInterval) {
		if replica.Quorum().Voters > 1 {
			blobs.Probe()
		}
	}
}

const dataFilesEvery = 2 * time.Second

// watchDataFiles stops the node's writes when one of its databases is deleted. Writes to an open
// file would still succeed, and vanish with the process.
func (d diskWatch) watchDataFiles(ctx context.Context) {
	names := []string{catalog.Name, "raft/raft.db", "node.json"}
	missingBefore := ""
	for task.Sleep(ctx, dataFilesEvery) {
		missing := ""
		for _, name := range names {
			if _, err := os.Stat(filepath.Join(d.dataDir, name)); errors.Is(err, fs.ErrNotExist) {
				missing = name
			}
		}

		// A file can be absent briefly while it is replaced, so it must be missing twice in a row.
		if missing != "" && missing == missingBefore {
			_ = d.health.Fail(fmt.Errorf("%s was deleted from the data directory; if this is the only node, keep it running, "+
				"run modmirror backup DIRECTORY, and restore that; otherwise replace the node: %w", missing, artifact.ErrUnavailable))
			return
		}
		missingBefore = missing
	}
}

// awaitFault waits for a disk fault and returns it, after giving this node up to handOverWait to
// hand over Raft leadership. If ctx is done before a fault occurs, it returns nil.
func (d diskWatch) awaitFault(ctx context.Context, replica *replicate.Node) error {
	select {
	case <-d.health.Done():
	case <-ctx.Done():
		return nil
	}

	select {
	case <-replica.RaftEnded():
	case <-time.After(handOverWait):
	case <-ctx.Done():
	}
	return fmt.Errorf("the disk failed, and --exit-on-disk-fault is set: %w", d.health.Err())
}

// waitUnlessHung calls wait and returns its result. Once stopping is cancelled, it checks the disk
// each time limit elapses, and stops waiting if the disk has failed or hangs. The process must be
// able to exit even if a system call never returns.
func (d diskWatch) waitUnlessHung(stopping context.Context, limit time.Duration, what string, wait func() error) error {
	done := make(chan error, 1)
	go func() { done <- wait() }()
	select {
	case err := <-done:
		return err
	case <-stopping.Done():
	}

	for {
		select {
		case err := <-done:
			return err
		case <-time.After(limit):
		}
		if err := d.health.Err(); err != nil {
			return fmt.Errorf("%s does not finish: the disk failed while this process ran: %w", what, err)
		}
		if err := d.health.Hanging(); err != nil {
			return fmt.Errorf("%s does not finish: %w", what, err)
		}
	}
}

// close calls closeParts, but stops waiting for it if the disk has failed or hangs.
func (d diskWatch) close(closeParts func() error) error {
	// The node is already stopping, so pass a cancelled context to start the timeout at once.
	stopping, cancel := context.WithCancel(context.Background())
	cancel()
	if err := d.waitUnlessHung(stopping, closeWait, "a part of this mirror", closeParts); err != nil {
		return err
	}

	// No part waits for a write whose caller has given up.
	if err := d.health.Hanging(); err != nil {
		return fmt.Errorf("a write does not finish: %w", err)
	}
	return nil
}

// lockDataDir creates the data directory, and locks it until the node is closed. Each part calls it
// before its first write, so that a refused start cannot disturb the node that runs there.
func (n *Node) lockDataDir() error {
	if n.dirLocked {
		return nil
	}

	dir := n.config.DataDir
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("--data-dir: %w", err)
	}
	lock, err := replicate.Lock(dir)
	if err != nil {
		return dataDirError(dir, err)
	}
	n.dirLocked = true
	n.parts.add(part{close: lock.Close})

	if err := checkDirWritable(dir); err != nil {
		return err
	}
	return checkKindOfDir(n.config)
}

// checkDirWritable gives the operator one clear error for a read-only directory. A full disk is not
// an error, because stored modules can still be served.
func checkDirWritable(dir string) error {
	f, err := os.CreateTemp(dir, ".write-test-")
	if disk.IsFull(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("--data-dir %s cannot be written: %w", dir, err)
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

func dataDirError(dir string, err error) error {
	if errors.Is(err, replicate.ErrLocked) {
		err = errors.New("another modmirror runs on this directory; stop it or choose another directory")
	}
	return fmt.Errorf("--data-dir %s: %w", dir, err)
}
