//go:build linux || darwin

package listener

import "syscall"

// maxOpenFiles returns the process's open file limit, if it is known.
func maxOpenFiles() (files uint64, ok bool) {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return 0, false
	}
	return l.Cur, true
}
