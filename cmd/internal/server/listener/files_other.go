//go:build !linux && !darwin

package listener

func maxOpenFiles() (files uint64, ok bool) { return 0, false }
