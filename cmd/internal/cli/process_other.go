//go:build !linux && !darwin

package cli

import "syscall"

// ownGroup has no effect on this system.
func ownGroup() *syscall.SysProcAttr { return nil }

// setPrivateUmask has no effect on this system.
func setPrivateUmask() {}
