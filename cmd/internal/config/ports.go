package config

import (
	"net"
	"slices"
)

// checkPorts returns an error if the client port and the internal port are the same. A node without
// cluster settings moves its internal port instead.
func (c *Node) checkPorts() error {
	// Validate reports a malformed address.
	host, port, _ := net.SplitHostPort(c.Listen)
	peerHost, peerPort, _ := net.SplitHostPort(c.PeerAddress())
	if port != peerPort || port == "0" || !c.Cluster.Clustered() {
		return nil
	}

	allInterfaces := []string{"", "0.0.0.0", "::"}
	if host == peerHost || slices.Contains(allInterfaces, host) || slices.Contains(allInterfaces, peerHost) {
		return Errorf("--listen %s: the internal port (--peer-listen) is %s too; choose another one", c.Listen, port)
	}
	return nil
}
