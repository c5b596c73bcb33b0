//go:build !linux

package config

import (
	"errors"
	"os"

	"modmirror/cmd/internal/config/runfile"
)

// isDenied always reports false, because checking another user's file permissions is implemented
// only on Linux.
func isDenied(runfile.User, string, access) bool { return false }

// Assume fails unless this process already runs as the account. Only Linux has the other case.
func (a *Account) Assume() (restore func() error, _ error) {
	if os.Geteuid() != a.UID {
		return nil, errors.ErrUnsupported
	}
	return func() error { return nil }, nil
}
