//go:build !linux && !darwin

package runfile

import (
	"errors"
	"io/fs"
	"net"
	"os"
)

// IsOwn reports whether the file belongs to the current user. It always returns false on this
// platform.
func IsOwn(fs.FileInfo) bool { return false }

// Run files are not supported on this platform, so the user must select a node with flags.

func isTrustedFile(fs.FileInfo) bool             { return false }
func sameOwner(a, b fs.FileInfo) bool            { return false }
func openNoFollow(path string) (*os.File, error) { return os.Open(path) }
func lockFile(*os.File) error                    { return errors.ErrUnsupported }
func isLocked(*os.File) bool                     { return false }

// The functions below are stubs, because this platform has no systemd to send messages to.

func rights(uintptr) []byte                    { return nil }
func send(*net.UnixConn, string, []byte) error { return errors.ErrUnsupported }
