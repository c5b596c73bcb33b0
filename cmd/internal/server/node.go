// Package server opens, runs and closes one node of a mirror. It connects the packages mirror,
// sumdb and replicate.
//
// Where to start:
//
//	serve.go       the life of a process: listen, open, run, drain
//	node.go        the parts of a node, and the order in which they open
//	routes.go      every route, with its ports, right and handler
//	mirror.go      the wiring of the mirror
//	cluster.go     the wiring of the cluster
//	membership.go  how a node founds or joins a cluster
//	reload.go      how a running node applies changed settings
//	edge.go        the wiring of a node that obeys a centre
//	ready.go       when a node is ready; status.go and problems.go have its reports
//
// The tests run whole clusters in simulated time; see testdata/simulation.md.
//
// The packages below it:
//
//	listener  the client port: its socket, TLS and path prefixes
//	account   sign-in, the approval of modmirror login, and a person's tokens
//	console   administration in the browser, and the page about a refusal
//	debug     the archive of modmirror debug
package server

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/api/edges"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/upstream"
	"modmirror/mirror/warm/webhook"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/backup/tend"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
	"modmirror/replicate/sites"
	"modmirror/replicate/tokens"
	"modmirror/sumdb"
	"modmirror/sumdb/own"
)

// Node is one running mirror. Its parts do not depend on each other: each declares small
// interfaces, and this package connects them.
type Node struct {
	config    config.Node
	env       environment
	log       *slog.Logger
	metrics   *prometheus.Registry
	modules   *private.List // the private entries
	started   time.Time
	retry     retry.Loop       // around the requests of clients
	upstream  *upstream.List   // for public modules; nil: no upstream access
	sources   *upstream.Router // for all modules; nil: no upstream access
	replica   *replicate.Node
	store     *store.Store
	bucket    bucket.Store       // nil: no --bucket
	backup    *continuous.Writer // nil: no --bucket
	inBucket  *transfer.Bucket   // reads blobs; nil: no --bucket
	databases []*sumdb.DB
	tiles     []*sumdb.TileStore
	sumDBs    *sumdb.Set
	ownSumDB  *own.DB
	signers   signers
	signing   own.Monitor // status and metrics of ownSumDB
	mirror    *mirror.Mirror
	access    *auth.Access // checks the credentials of clients
	people    *tokens.Tokens
	expiry    *tokens.Expiry
	issuers   issuers
	follower  *feed.Follower // nil: no other mirror is followed
	edge      *obedience     // nil: the node obeys no centre
	policy    *api.Policies
	blocks    *api.Blocks
	centre    *sites.Centre // signs for other sites
	adopter   *sites.Site   // takes the rules of a centre
	evictor   *upkeep.Evictor
	cache     *upkeep.ZipCache // nil: no --cache-size
	tender    *tend.Tender     // nil: no --bucket
	eraser    *upkeep.Eraser
	site      *layout.Site
	stored    *stored.Modules
	pages     *web.Page
	importer  *fetch.Importer
	webhook   *webhook.Handler
	router    *router
	closers   closers

	otherBuckets sync.Map // address → bucket.Store

	ledger *api.Ledger
	edges  *edges.Server

	changed edges.Journal // the modules that edges must ask about again

	port        listener.Port
	certificate atomic.Pointer[listener.Certificate] // of the client port; nil: plain HTTP
	activity    web.Activity                         // recent events and alarms, for the pages

	membership membership
	members    cluster.Members // this node's view of the other nodes
	cluster    *cluster.Cluster
	peers      cluster.Peers
	reloader   *reloader
	agreement  *agreement // compares the settings of the nodes

	disk      *disk.Space
	diskWatch diskWatch
	health    *disk.Health // faults and hangs, shared by all parts that write

	logs            *logHealth
	reporter        *reporter
	evidence        *forkEvidence
	unusedDatabases atomic.Int32 // entries of --sumdb that the cluster has not accepted

	mu sync.Mutex // guards store and tiles while the node opens
}

// environment lets the simulation replace a node's surroundings. A nil field means the real one.
type environment struct {
	network  peer.Network
	upstream http.RoundTripper // to upstreams and checksum databases
	bucket   func(address string) bucket.Store
	disk     func(root *os.Root) disk.Disk
	catalog  func(*replicate.Config) // edits the configuration before use
	mirror   func(*mirror.Config)    // edits the configuration before use
}

func newNode(c config.Node, log *slog.Logger) *Node {
	modules := c.Private.Modules()
	log = slog.New(modules.Handler(log.Handler()))
	n := &Node{
		config: c, log: log, metrics: prometheus.NewRegistry(), modules: modules, started: time.Now(),
		members: cluster.Members{Zone: c.Cluster.Zone}, agreement: newAgreement(c),
		disk: disk.NewSpace(c.DataDir, c.LowDisk.Of, log), health: disk.NewHealth(),
	}
	n.reporter, n.reloader = &reporter{n: n}, newReloader(n)
	n.retry = newRetryLoop(n)
	n.logs = newLogHealth(c, n.metrics)
	n.evidence = &forkEvidence{dataDir: c.DataDir, log: log, activity: &n.activity, files: map[string][]string{}}
	n.diskWatch = diskWatch{n.health, log, &n.activity}
	n.health.OnFailure(n.diskWatch.onFault)
	n.membership = membership{config: c, log: log, members: &n.members, port: &n.port,
		alarm: n.activity.Alarm, closers: &n.closers}
	return n
}

// Open opens a node without a listener for clients, and without background work; see [Serve].
func Open(ctx context.Context, c config.Node, log *slog.Logger) (*Node, error) {
	n := newNode(c, log)
	if err := n.open(ctx); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// open opens every part in order. The caller closes the node, also after an error.
func (n *Node) open(ctx context.Context) (err error) {
	c := n.config
	n.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "modmirror_build_info", Help: "Always 1. The labels are the versions of modmirror and Go.",
		ConstLabels: prometheus.Labels{"version": n.config.Build.Version, "goversion": runtime.Version()}}, func() float64 { return 1 }))
	specs, err := config.ParseDatabases(c.SumDB)
	if err != nil {
		return err
	}
	if _, _, err := c.OwnSumDB.Read(c.SumDB); err != nil { // fail before waiting for a cluster
		return err
	}
	if err := n.openUpstream(ctx); err != nil {
		return err
	}
	if err := n.openBucketStore(); err != nil {
		return err
	}
	if err := n.checkOwnBucket(ctx); err != nil {
		return err
	}
	if err := makeDataDir(c.DataDir); err != nil {
		return err
	}
	if err := checkKindOfDir(c); err != nil {
		return err
	}
	if err := n.joinCluster(ctx, specs); err != nil {
		return err
	}
	if err := n.refuseCopy(ctx); err != nil {
		return err
	}
	if err := n.openStore(); err != nil {
		return err
	}
	n.peers = n.cluster.NewPeers(n.store)
	for _, spec := range specs {
		if err := n.openDatabase(ctx, spec); err != nil {
			return err
		}
	}
	for _, open := range []func() error{n.openAccess, n.openLedger, n.openBackup, n.openTender, n.openMirror, n.openFollower} {
		if err := open(); err != nil {
			return err
		}
	}
	n.catchUpWithBucket(ctx)
	if err := (edgeHost{n}).open(); err != nil {
		return err
	}
	n.cluster.Serve(n.peers, n.mirror, n.sumDBs, n.eraser.BackupReads)
	n.metrics.MustRegister(n.cluster.Observer, nodeMetrics{n}, linkMetrics{n.edge}, n.peers)
	if err := n.edge.start(ctx); err != nil {
		return err
	}
	return n.openRoutes()
}

// run does the background work of every part until ctx ends.
func (n *Node) run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, f := range []func(context.Context){
		n.disk.Run, n.diskWatch.watchHangs, n.watchDataFiles, n.blocks.Run, n.ownSumDB.Run, n.signing.Run, n.evictor.Run, n.eraser.Run,
		n.reporter.poll, n.membership.confirmMembership, n.membership.checkSeeds, n.expiry.Run, n.edges.Run, n.reloader.run, n.adopter.Run,
	} {
		g.Go(func() error { f(ctx); return nil })
	}
	g.Go(func() error { recordTokenUses(ctx, n.access, n.replica.Tokens, n.log); return nil })
	for _, db := range n.databases {
		g.Go(func() error { return db.Run(ctx) })
	}
	if n.sources != nil {
		g.Go(func() error { n.sources.Watch(ctx); return nil })
	}
	g.Go(func() error { return n.mirror.Garbage().Run(ctx) })
	g.Go(func() error { n.mirror.Repacked().Run(ctx); return nil })
	g.Go(func() error { n.policy.Run(ctx, n.replica.Wake); return nil })
	g.Go(func() error { return n.mirror.Keeper().Run(ctx) })
	g.Go(func() error { return n.mirror.Keeper().Scrubber().Run(ctx) })
	if n.backup != nil {
		g.Go(func() error { n.backup.Run(ctx); return nil })
		g.Go(func() error { n.tender.Run(ctx); return nil })
	} else if n.bucket != nil {
		g.Go(func() error { n.newBackupWriter().RunReadOnly(ctx); return nil })
	}
	if n.cache != nil {
		g.Go(func() error { n.cache.Run(ctx); return nil })
	}
	if n.follower != nil {
		g.Go(func() error { return n.follow(ctx) })
	}
	g.Go(func() error { return n.cluster.Run(ctx) })
	g.Go(func() error { return n.membership.watchRefusals(ctx, n.cluster.Table) })
	g.Go(func() error { return n.watchLeader(ctx) })
	g.Go(func() error { n.mirror.Fetcher().CommitPending(ctx); return nil })
	if err := g.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// Close closes all parts, in the reverse order of opening.
func (n *Node) Close() error {
	n.reloader.close()
	return n.closers.close()
}

// closers has the close functions of a node's parts, in the order of opening.
type closers []func() error

// add registers f to run when the node is closed, before the parts that were opened earlier are
// closed.
func (c *closers) add(f func()) {
	*c = append(*c, func() error { f(); return nil })
}

// background runs f until the node is closed.
func (c *closers) background(ctx context.Context, f func(context.Context)) {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	var g sync.WaitGroup
	g.Go(func() { f(ctx) })
	c.add(func() { stop(); g.Wait() })
}

func (c *closers) close() error {
	var errs []error
	for _, f := range slices.Backward(*c) {
		errs = append(errs, f())
	}
	*c = nil
	return errors.Join(errs...)
}

// Metrics returns the registry with the metrics of n.
func (n *Node) Metrics() *prometheus.Registry { return n.metrics }
