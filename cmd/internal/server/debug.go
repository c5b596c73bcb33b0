package server

import (
	"context"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/debug"
)

// debugParts returns the handler that answers modmirror debug.
func debugParts(n *Node) api.Handler { return debugNode(n).Answer }

// offerDebugEarly lets modmirror debug show where a node hangs while it opens. The row of the route
// table has a method, so it takes precedence later.
func offerDebugEarly(n *Node) {
	d := debugNode(n)
	d.Starting = true
	n.membership.link.Handle("/v1/debug/{part}", Route{handler: operatorAPI(d.Answer)}.internalHandler())
}

func debugNode(n *Node) debug.Node {
	return debug.Node{
		Status:   func(ctx context.Context) any { return n.reporter.status(ctx) },
		Cluster:  func(ctx context.Context) any { return n.cluster.Observer.View(ctx) },
		Metrics:  n.metrics,
		Settings: func() config.Node { return *n.reloader.running.Load() },
		Private:  n.modules,
	}
}
