//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package replicate

import "io"

// Lock does nothing on this system. Only bbolt's lock on the log file protects the directory.
func Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// IsUnlocked returns false, because this system cannot tell whether a directory is in use.
func IsUnlocked(string) bool { return false }
