//go:build !linux && !darwin

package listener

import "net"

func limitUnsent(net.Conn) {}

func unacked(net.Conn) int { return 0 }
