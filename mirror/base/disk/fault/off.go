//go:build !faults

package fault

// Enabled reports whether this is a build with -tags faults.
const Enabled = false

// Point marks a step at which a test can kill, stop or delay the process.
func Point(Name) {}

// Error is Point before a disk operation. The caller treats an error as that of the operation.
func Error(Name) error { return nil }

// Limit returns n. With -tags faults, a test can override n, so that rare events happen in
// seconds.
func Limit(name string, n int64) int64 { return n }
