package server

import (
	"context"
	"fmt"
	"net"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/task"
)

const greeting = `
modmirror is ready at %s
To use it:
  export GOPROXY=%[1]s

`

// wantsGreeting reports whether the greeting suits a node's settings. Clients of a cluster, of an
// edge, or of a mirror with TLS or a login need more than the local address. A JSON log must
// contain only JSON.
func wantsGreeting(c *config.Node) bool {
	hasTextLog := c.Origin != nil && c.Origin.Log != nil && c.LogFormat == "text"
	isStandalone := len(c.Cluster.Join) == 0 && c.Edge.URL == "" && c.Follow.URL == ""
	isOpen := c.ListenCert == "" && !c.Access.RequireLogin
	return hasTextLog && isStandalone && isOpen
}

// greet waits until the node is ready, and then tells the user how to use it. It writes through the
// log's queue, because a direct write could block.
func (n *Node) greet(ctx context.Context) {
	for n.ready(ctx, forReads) != nil {
		if !task.Sleep(ctx, 100*time.Millisecond) {
			return
		}
	}

	// The setting has the host as the user wrote it, but its port may be 0.
	host, _, _ := net.SplitHostPort(n.config.Listen)
	_, port, _ := net.SplitHostPort(n.port.addr.String())
	fmt.Fprintf(n.config.Origin.Log, greeting, "http://"+runfile.DialAddress(net.JoinHostPort(host, port)))
}
