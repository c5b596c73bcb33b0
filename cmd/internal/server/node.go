// Package server opens, runs and closes one node of a mirror. It connects the packages mirror,
// sumdb and replicate.
//
// A node opens in layers. Each layer is a struct that embeds the previous layer and adds some
// components, called parts. A part can use all earlier parts directly, but later parts only through
// [lateParts].
//
//	base.go      settings, logs, metrics and the state of the disk
//	upstream.go  the sources: upstreams, git hosts, a centre and the bucket
//	cluster.go   the internal port, the catalog and the other nodes
//	store.go     the blobs and the public checksum databases
//	rules.go     credentials, the policy, malware blocks and the record of downloads
//	mirror.go    the GOPROXY protocol, and the upkeep of the blobs
//	node.go      the pages, the operator API and the reports
//
// Each part adds its run and close functions to one list (parts.go). The optional features
// also report their state and their problems: bucket.go, ownsumdb.go, edge.go and follow.go.
//
// Other places to start:
//
//	serve.go       the life of a process: listen, open, run, drain
//	routes.go      every route, with its ports, required right and handler
//	membership.go  how a node founds or joins a cluster
//	reload.go      how a running node applies changed settings
//	ready.go       when a node is ready; status.go and problems.go report its state
//
// The tests run whole clusters in simulated time; see testdata/simulation.md.
//
// Subpackages:
//
//	listener  the client port: its socket, TLS and path prefixes
//	account   sign-in, the approval of modmirror login, and a person's tokens
//	console   administration in the browser, and the page about a refusal
//	debug     the diagnostic archive that modmirror debug saves
package server

import (
	"context"
	"errors"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/api/edges"
	"modmirror/cmd/internal/config"
	"modmirror/replicate/sites"
)

// Node is one running mirror. While it is opening, only baseLayer is set, which is enough to tell
// clients why the node is not ready yet.
type Node struct {
	*baseLayer
	*mirrorLayer
	*website

	centre   *sites.Centre // signs this cluster's rules for other sites
	edges    *edges.Server
	ledger   *api.Ledger
	policy   *api.Policies
	follower *followFeature // nil unless following another mirror

	reloader *reloader
	reporter *reporter
	router   *router
}

func newNode(c config.Node, log *slog.Logger) *Node { return &Node{baseLayer: newBaseLayer(c, log)} }

// Open opens a node without a listener for clients, and without background work; see [Serve].
func Open(ctx context.Context, c config.Node, log *slog.Logger) (*Node, error) {
	n := newNode(c, log)
	if err := n.open(ctx); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// open opens every part in order. The caller must close the node even if open fails.
func (n *Node) open(ctx context.Context) (err error) {
	if n.mirrorLayer, err = openLayers(ctx, n.baseLayer); err != nil {
		return err
	}
	if err := n.openServices(); err != nil {
		return err
	}
	if n.backup != nil {
		n.backup.catchUp(ctx)
	}

	// Start handling requests from other nodes. Client requests are not served until openRoutes is
	// called below.
	n.cluster.Serve(n.peers, n.mirror, n.sumDBs, n.eraser.BackupReads)
	n.metrics.MustRegister(n.cluster.Observer.Metrics(), n.peers.Metrics(), nodeMetrics(n), linkMetrics(n.edge))

	if n.edge != nil {
		if err := n.edge.start(ctx); err != nil {
			return err
		}
	}
	return n.openRoutes()
}

// openLayers opens all layers after the base, and returns the last.
func openLayers(ctx context.Context, base *baseLayer) (*mirrorLayer, error) {
	sources, err := openSourceLayer(ctx, base)
	if err != nil {
		return nil, err
	}

	cluster, err := openClusterLayer(ctx, sources)
	if err != nil {
		return nil, err
	}

	store, err := openStoreLayer(ctx, cluster)
	if err != nil {
		return nil, err
	}

	rules, err := openRuleLayer(store)
	if err != nil {
		return nil, err
	}

	return openMirrorLayer(rules)
}

// openServices opens the parts that use the mirror.
func (n *Node) openServices() (err error) {
	n.centre = newCentre(n.mirrorLayer)
	if n.edges, err = openEdges(n.mirrorLayer, n.centre); err != nil {
		return err
	}

	n.ledger = api.NewLedger(api.LedgerConfig{
		Recorder: n.recorder,
		Mirror:   n.mirror,
		Private:  n.privateModules,
		Catalog:  storedOrigins{n.replica.Catalog, n.privateModules},
		Blocks:   n.blocks,
		Edges:    n.edges,
	})
	n.policy = api.NewPolicies(n.cluster.Raft, n.enforcer, n.mirror.Guard(), n.centreRules, n.ledger)

	if n.website, err = openWebsite(n.mirrorLayer, n.ledger, pageSource{n}); err != nil {
		return err
	}
	if n.follower, err = openFollower(n.mirrorLayer); err != nil {
		return err
	}

	n.reloader = newReloader(n.mirrorLayer)
	n.reporter = newReporter(n)
	n.later.reporter.Store(n.reporter)
	for _, f := range n.reporter.features {
		n.parts.add(part{run: f.run})
	}
	return nil
}

// Close closes all parts, in the reverse order of opening.
func (n *Node) Close() error {
	// Stop reloads first, so that none can replace a component while it is being closed.
	if n.reloader != nil {
		n.reloader.close()
	}
	return n.parts.close()
}

// Metrics returns the node's metrics registry.
func (n *Node) Metrics() *prometheus.Registry { return n.metrics }
