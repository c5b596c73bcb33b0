// Package server opens, runs and closes one node of a mirror. It builds the core (packages mirror,
// sumdb and replicate) and each feature (the packages below cmd/internal/feature), and it has the
// one route table. It is the only package that knows all parts: a feature gets a Config of finished
// parts, and never sees the [Node].
//
// [Node.open] builds the parts in this order. Each gets the earlier ones that it needs, and adds
// its run and close functions to one list (parts.go). [lateParts] names the cycles.
//
//	base.go      settings, logs, metrics and the state of the disk
//	upstream.go  the sources: upstreams, git hosts and the bucket
//	role.go      whether the node is a member or an edge, and all that follows from it
//	cluster.go   the internal port, the catalog and the other nodes
//	store.go     the blobs and the public checksum databases
//	rules.go     credentials, the ledger, advisories, malware blocks and the policy
//	modules.go   resolver, guard, gate, fetcher and the parts in upkeep.go, through package wiring
//	mirror.go    the handler of the GOPROXY protocol
//	node.go      the features that use the mirror, and the reports
//	routes.go    every route, with its ports, required right and handler
//
// A feature with longer wiring has a file of its name here, such as bucket.go or website.go.
//
// Other places to start:
//
//	serve.go     the life of a process: listen, open, run, drain
//	reload.go    how a running node applies changed settings
//	ready.go     when a node is ready; status.go and problems.go report its state
//	operator.go  the commands that concern the whole node, such as a scrub
//
// The tests run whole clusters in simulated time; see testdata/simulation.md.
//
// Subpackages:
//
//	listener    the client port: its socket, TLS and path prefixes
//	apiport     the checks in front of the operator API on the client port
//	membership  the internal port, and how a node founds or joins a cluster
//	debug       the diagnostic archive that modmirror debug saves
package server

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/bucket"
	"modmirror/cmd/internal/feature/centre"
	"modmirror/cmd/internal/feature/follow"
	"modmirror/cmd/internal/feature/ledger"
	"modmirror/cmd/internal/feature/movedtags"
	"modmirror/cmd/internal/feature/ownsumdb"
	"modmirror/cmd/internal/feature/policy"
	"modmirror/cmd/internal/feature/signin"
	"modmirror/cmd/internal/feature/website"
	"modmirror/cmd/internal/server/membership"
	"modmirror/mirror"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/guard/exposure"
	"modmirror/mirror/web"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
)

// Node is one running mirror. Its fields are in the order of opening. Those that newNode sets are
// enough to tell clients why the node is not ready yet.
type Node struct {
	config         config.Node                 // the settings at startup
	currentConfig  atomic.Pointer[config.Node] // the current settings, including reloads
	privateModules *private.List               // decides which modules are private
	env            environment
	started        time.Time

	parts parts
	later lateParts

	log      *slog.Logger
	logs     *logHealth
	metrics  *prometheus.Registry
	activity web.Activity // recent events and alarms, for the pages
	port     clientPort

	members   cluster.Members // this node's view of the other nodes
	agreement *agreement      // compares the settings of the nodes

	disk *disk.Space
	// health tracks disk failures and hangs. It is shared by every component that writes to the
	// disk.
	health    *disk.Health
	diskWatch diskWatch
	dirLocked bool // see lockDataDir

	requests  *requests.List
	role      role
	sources   sourceParts
	movedTags *movedtags.Queue

	membership     *membership.Membership
	replica        *replicate.Node
	cluster        *cluster.Cluster
	evidence       *forkEvidence
	changedModules centre.Journal // recently changed modules, which edges must refresh

	retry   retry.Loop // retries a client's request after a temporary fault
	storage storageParts
	logins  *signin.Credentials
	rules   ruleParts

	traffic  *mirror.Traffic
	backup   *bucket.Backup // nil without --bucket
	ownSumDB *ownsumdb.Service
	modules  moduleParts
	upkeep   upkeepParts
	mirror   *mirror.Mirror

	centre    *sites.Centre // signs this cluster's rules for other sites
	edges     *centre.Server
	ledger    *ledger.Queries
	copier    *ledger.Copier
	policy    *policy.Policies
	tagAlarm  *movedtags.Alarm
	exposures *exposure.Watcher
	website   *website.Website
	follower  *follow.Follower // nil unless following another mirror

	reloader *reloader
	reporter *reporter
	router   *router
}

// Open opens a node without a listener for clients, and without background work; see [Serve].
func Open(ctx context.Context, c config.Node, log *slog.Logger) (*Node, error) {
	n := newNode(c, log)
	if err := n.open(ctx); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// open opens every part in order. The caller must close the node even if open fails.
func (n *Node) open(ctx context.Context) error {
	if err := n.openParts(ctx); err != nil {
		return err
	}
	if n.backup != nil {
		n.backup.CatchUp(ctx)
	}

	// Start handling requests from other nodes. Client requests are not served until openRoutes is
	// called below.
	service := peerService{n.modules.Fetcher, n.modules.Blobs, n.mirror}
	n.cluster.Serve(n.storage.peers, service, n.storage.sumDBs, n.upkeep.eraser.BackupReads)
	n.metrics.MustRegister(n.cluster.Observer.Metrics(), n.storage.peers.Metrics(), nodeMetrics(n), n.role.metrics)

	if err := n.role.start(ctx); err != nil {
		return err
	}
	return n.openRoutes()
}

// openParts builds the parts, which do not serve yet.
func (n *Node) openParts(ctx context.Context) error {
	n.requests = newRequestList(n)
	if err := n.openSources(ctx); err != nil {
		return err
	}
	if err := n.openCluster(ctx); err != nil {
		return err
	}
	if err := n.openStorage(ctx); err != nil {
		return err
	}
	if err := n.openRules(); err != nil {
		return err
	}
	if err := n.openMirror(); err != nil {
		return err
	}
	return n.openServices()
}

// openServices opens the parts that use the mirror.
func (n *Node) openServices() (err error) {
	n.centre = newCentre(n)
	if n.edges, err = openEdges(n); err != nil {
		return err
	}

	n.ledger, n.copier = newLedger(n), newLedgerCopier(n)
	n.policy = policy.NewPolicies(n.cluster.Raft, n.rules.enforcer, n.modules.Guard, n.rules.centreRules, n.ledger)
	n.exposures = n.policy.NewWatcher(policy.WatcherConfig{
		Node: n.name(), IsLeader: n.isLeader, IsPrivate: n.isPrivate, Log: n.log,
	})
	if n.role.isPrimary { // the centre has the ledgers of its edges
		n.parts.onRun(n.exposures.Run)
	}

	n.tagAlarm = &movedtags.Alarm{Queue: n.movedTags, Node: n.name(), Raft: n.cluster.Raft}
	n.parts.onRun(n.tagAlarm.Run)
	if n.website, err = openWebsite(n); err != nil {
		return err
	}
	if n.follower, err = openFollower(n); err != nil {
		return err
	}

	n.reloader = newReloader(n)
	n.reporter = newReporter(n)
	n.later.reporter = n.reporter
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
