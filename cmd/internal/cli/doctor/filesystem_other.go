//go:build !linux

package doctor

// unsuitableFileSystem always returns "", because file system types are not detected on this
// platform.
func unsuitableFileSystem(string) string { return "" }
