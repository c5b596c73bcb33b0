//go:build linux || darwin

package cli

import "syscall"

// ownGroup starts a child in its own process group, so that the terminal's signals miss it.
func ownGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// setPrivateUmask makes new files readable only by their owner.
func setPrivateUmask() { syscall.Umask(0o077) }
