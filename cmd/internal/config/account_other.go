//go:build !linux

package config

import "modmirror/cmd/internal/config/runfile"

// isDenied cannot ask for another user on this system.
func isDenied(runfile.User, string, access) bool { return false }
