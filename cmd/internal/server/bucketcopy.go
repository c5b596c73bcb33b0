package server

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/backup/continuous"
)

// A copy of a single node's data directory, such as that of a cloned machine, has the cluster id of
// its original. The bucket cannot tell the two apart, so the copy would end the original's backup.
// The copy of a member of a larger cluster gets no quorum, and writes nothing.

// placeFile says where the data directory was while a node with a bucket last ran in it. A node
// removes the file when it stops.
const placeFile = "running.txt"

// refuseCopy returns an error if this directory was copied from a single node that still writes to
// the same bucket. It asks the bucket only if the last node in it ran elsewhere, and did not stop.
func refuseCopy(ctx context.Context, n *clusterLayer) error {
	if n.bucket == nil || n.config.Bucket.ReadOnly {
		return nil
	}

	file, here := filepath.Join(n.config.DataDir, placeFile), placeOf(n.config.DataDir)
	before, err := os.ReadFile(file)
	moved := err == nil && string(before) != here
	if moved && n.isAlone() && originalRuns(ctx, n) {
		return config.Errorf("%s is a copy of the data directory of a node that still runs and writes to %s; "+
			"for a trial, set --bucket-read-only; to replace that node, stop it first", n.config.DataDir, n.bucket)
	}

	if err := disk.Replace(file, []byte(here)); err != nil { // a full disk must not prevent the start
		n.log.Warn("a copy of this data directory would not be recognized", "err", err)
	}
	n.parts.onClose(func() { _ = os.Remove(file) }) // a leftover file only delays the next start
	return nil
}

// originalRuns reports whether another process writes this cluster's backup. If the bucket fails,
// it reports false, because a node must start without it.
func originalRuns(ctx context.Context, n *clusterLayer) bool {
	looking, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	if !continuous.WrittenBy(looking, n.bucket, n.continuous()) { // the writer will not write either
		return false
	}

	n.log.Info("this node did not stop cleanly, and is now on another machine or boot; "+
		"asking whether its original still runs", "wait", continuous.ClaimWait)
	asking, cancel := context.WithTimeout(ctx, continuous.ClaimWait+2*probeTime)
	defer cancel()
	inUse, _ := continuous.InUse(asking, n.bucket)
	return inUse
}

// placeOf identifies the host, its boot and the directory. No two running nodes have the same place.
func placeOf(dir string) string {
	host, _ := os.Hostname()
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // only Linux has it
	path, _ := filepath.Abs(dir)
	return fmt.Sprintf("%s\n%s\n%s", host, path, boot)
}
