//go:build !linux

package listener

import "net"

func unacked(net.Conn) int { return 0 }
