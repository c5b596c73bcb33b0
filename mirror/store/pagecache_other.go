//go:build !linux || !(amd64 || arm64)

package store

import "os"

// dropPageCache does nothing on this platform, so reads may be served from the page cache.
func dropPageCache(*os.File) {}
