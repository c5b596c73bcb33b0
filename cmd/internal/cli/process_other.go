//go:build !linux && !darwin

package cli

import "syscall"

// ownProcessGroup has no effect on this system.
func ownProcessGroup() *syscall.SysProcAttr { return nil }

// setPrivateUmask has no effect on this system.
func setPrivateUmask() {}
