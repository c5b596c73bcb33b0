//go:build linux || darwin

package cli

import "syscall"

// ownProcessGroup returns attributes that start a child in its own process group, so that it gets
// no signals from the terminal.
func ownProcessGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// setPrivateUmask makes new files readable only by their owner.
func setPrivateUmask() { syscall.Umask(0o077) }
