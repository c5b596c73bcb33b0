//go:build !linux

package setup

import "io/fs"

// ownerOf is a stub, because an installation needs systemd.
func ownerOf(fs.FileInfo) (uid, gid uint32) { return 0, 0 }
