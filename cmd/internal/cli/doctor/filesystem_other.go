//go:build !linux

package doctor

// unfitFileSystem cannot detect the type of a file system on this platform.
func unfitFileSystem(string) string { return "" }
