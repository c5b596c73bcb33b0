// Package disk tracks the health and free space of a data directory's disk, and replaces files
// atomically.
//
// After a failed write, fsync or rename, a [Latch] stops all writes until the process restarts. It
// pauses them while an operation hangs. All writes of blobs go through a [Disk].
//
// After a crash, a file written by [Replace] contains either its old or its new contents, never a
// mixture. A temporary file with [TempMark] in its name may remain. Directories created by
// [MakeDir] survive a crash.
//
// The subpackage fault lets tests inject crashes and disk errors into a build with -tags faults.
package disk

import "fmt"

// Usage is the size of a file system, and the part of it that is free for this process.
type Usage struct {
	Free, Total uint64 // sizes in bytes
	// FreeFiles and Files are the free and total numbers of inodes. Each blob needs one. Files is 0
	// if the file system has no inode limit.
	FreeFiles, Files uint64
}

// Size formats a byte count in human-readable form, such as 1.5 GB.
func Size(n int64) string {
	const units = "KMGTPE"
	if n < 1000 {
		return fmt.Sprintf("%d B", n)
	}

	v, i := float64(n)/1000, 0
	for ; v >= 999.95 && i < len(units)-1; i++ {
		v /= 1000
	}
	return fmt.Sprintf("%.1f %cB", v, units[i])
}
