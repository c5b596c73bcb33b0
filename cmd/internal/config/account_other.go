//go:build !linux

package config

import "modmirror/cmd/internal/config/runfile"

// isDenied always reports false, because this system cannot test the access of another user.
func isDenied(runfile.User, string, access) bool { return false }
