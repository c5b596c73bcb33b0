//go:build linux || darwin

package disk

import "syscall"

// ReadUsage returns the usage of the file system that contains dir. ok is false if statfs fails.
func ReadUsage(dir string) (usage Usage, ok bool) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return Usage{}, false
	}

	block := uint64(st.Bsize)
	return Usage{
		Free:      uint64(st.Bavail) * block,
		Total:     uint64(st.Blocks) * block,
		FreeFiles: st.Ffree,
		Files:     st.Files,
	}, true
}
