//go:build linux && (amd64 || arm64)

package store

import (
	"os"
	"syscall"
)

// dropPageCache asks the kernel to drop f from the page cache, so that the next read reaches the
// disk. It is only a hint, and is harmless for other readers.
func dropPageCache(f *os.File) {
	const dontNeed = 4 // POSIX_FADV_DONTNEED
	if conn, err := f.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) {
			_, _, _ = syscall.Syscall6(syscall.SYS_FADVISE64, fd, 0, 0, dontNeed, 0, 0)
		})
	}
}
