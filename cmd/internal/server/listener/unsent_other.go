//go:build !linux && !darwin

package listener

import "net"

func limitUnsent(net.Conn) {}
