//go:build !linux

package doctor

// unsuitableFileSystem cannot detect the type of a file system on this platform.
func unsuitableFileSystem(string) string { return "" }
