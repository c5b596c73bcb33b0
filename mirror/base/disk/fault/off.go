//go:build !faults

package fault

// Enabled reports whether this is a build with -tags faults.
const Enabled = false

// Point marks a step at which a test can kill, stop or delay the process.
func Point(Name) {}

// Error is like [Point], but can also inject a failure. Call it before a disk operation, and handle
// its error as if the operation had returned it.
func Error(Name) error { return nil }

// Limit returns n, the normal value of the named limit. With -tags faults, a test can substitute a
// lower value, so that the limit is reached within seconds.
func Limit(name string, n int64) int64 { return n }
