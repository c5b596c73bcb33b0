//go:build !linux

package config

import "modmirror/cmd/internal/config/runfile"

// isDenied always reports false, because checking another user's file permissions is implemented
// only on Linux.
func isDenied(runfile.User, string, access) bool { return false }
