//go:build !linux

package upstream

// withUserTimeout returns its argument unchanged. On this platform, the default TCP timeouts apply.
func withUserTimeout(control dialControl) dialControl { return control }
