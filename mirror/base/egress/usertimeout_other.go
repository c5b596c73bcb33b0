//go:build !linux

package egress

import (
	"syscall"
	"time"
)

// setUserTimeout does nothing. On this platform, the default retransmission timeout applies.
func setUserTimeout(syscall.RawConn, time.Duration) error { return nil }
