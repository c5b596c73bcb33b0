//go:build !linux && !darwin

package runfile

import (
	"errors"
	"io/fs"
	"net"
	"os"
)

// IsOwn always reports false on this system.
func IsOwn(fs.FileInfo) bool { return false }

// Run files are not supported on this platform, so the user must select a node with flags.

func isTrustedFile(fs.FileInfo) bool             { return false }
func sameOwner(a, b fs.FileInfo) bool            { return false }
func openNoFollow(path string) (*os.File, error) { return os.Open(path) }
func lockFile(*os.File) error                    { return errors.ErrUnsupported }
func isLocked(*os.File) bool                     { return false }

// This system has no systemd.

func rights(uintptr) []byte                    { return nil }
func send(*net.UnixConn, string, []byte) error { return errors.ErrUnsupported }
