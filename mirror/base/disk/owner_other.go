//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package disk

// inheritOwner does nothing, because this system has no Unix file owners.
func inheritOwner(string) error { return nil }

// ChownTree does nothing on this system.
func ChownTree(string) error { return nil }
