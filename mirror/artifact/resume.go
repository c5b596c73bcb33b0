package artifact

// Resume lets the download of a zip continue after a break. The receiver and the source take turns
// with it, so it needs no lock. A nil Resume requests the whole file, once.
type Resume struct {
	// HasOtherSources is true for a receiver that chooses the next source itself after a break. The
	// source then uses no retry window, for which the other sources would have to wait.
	HasOtherSources bool

	// The receiver sets these fields whenever a body has ended.
	Offset  int64  // the number of bytes that it keeps
	IfRange string // if set, only a file with this ETag may continue them

	// The source sets these fields before it passes a body on.
	Start int64  // the position of the body's first byte: Offset, or 0 if the source sends it all
	ETag  string // the file's strong ETag, or ""
}

// Kept returns r.Offset, or 0 if r is nil.
func (r *Resume) Kept() int64 {
	if r == nil {
		return 0
	}
	return r.Offset
}
