//go:build !unix

package store

import "io/fs"

// inode returns 0, because inode numbers are not cheaply available on this platform.
func inode(fs.FileInfo) uint64 { return 0 }
