package server

import (
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/server/debug"
	"modmirror/replicate/peer"
)

// debugParts returns the handler that answers modmirror debug.
func debugParts(n *Node) api.Handler {
	return debug.Node{Status: n.reporter.status, Cluster: n.cluster.Observer, Metrics: n.metrics,
		Settings: &n.running, Private: n.modules}.Answer
}

// offerDebugEarly lets modmirror debug show where a node hangs while it opens. The row of the route
// table has a method, so it takes precedence later.
func offerDebugEarly(n *baseLayer, link *peer.Link) {
	d := debug.Node{Starting: true, Settings: &n.running, Private: n.modules}
	link.Handle("/v1/debug/{part}", Route{handler: operatorAPI(d.Answer)}.internalHandler())
}
