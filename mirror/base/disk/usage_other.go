//go:build !linux && !darwin

package disk

// ReadUsage returns false, because it is not implemented on this system.
func ReadUsage(string) (usage Usage, ok bool) { return Usage{}, false }
