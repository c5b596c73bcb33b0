package server

import (
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/web"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// baseLayer holds the parts of a node that need neither the data directory nor another host.
type baseLayer struct {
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
}

// lateParts breaks dependency cycles: it lets a part call another part that is opened after it.
// Each field is nil until its part is open. Callbacks from the internal port and from Raft can run
// while the node is still opening, so they must check for nil. Other callers can assume that the
// node is open.
type lateParts struct {
	identity   atomic.Pointer[replicate.Identity] // set before the internal port opens
	replica    atomic.Pointer[replicate.Node]
	store      atomic.Pointer[storeLayer]
	centreLink atomic.Pointer[edge.Client] // stays nil unless the node is an edge
	mirror     atomic.Pointer[mirror.Mirror]
	reporter   atomic.Pointer[reporter]
}

// clientPort serves client requests. During startup, it answers 503 with the reason for the delay.
type clientPort struct {
	listener.Port

	// Serve sets these before the node opens.
	addr        net.Addr              // nil if the node has no listener
	certificate *listener.Certificate // nil when serving plain HTTP
}

// environment lets simulation tests replace a node's network, disk and other dependencies. A nil
// field selects the real implementation.
type environment struct {
	network  peer.Network
	upstream http.RoundTripper // transport for upstreams and checksum databases
	bucket   func(address string) bucket.Store
	disk     func(root *os.Root) disk.Disk
	catalog  func(*replicate.Config) // hook to adjust the catalog's configuration
	mirror   func(*mirror.Config)    // hook to adjust the mirror's configuration
}

func newBaseLayer(c config.Node, log *slog.Logger) *baseLayer {
	modules := c.Private.Modules()
	metrics := newRegistry(c.Build)
	log = slog.New(modules.Handler(log.Handler()))

	n := &baseLayer{
		config:         c,
		privateModules: modules,
		started:        time.Now(),
		log:            log,
		logs:           newLogHealth(c, metrics),
		metrics:        metrics,
		members:        cluster.Members{Zone: c.Cluster.Zone},
		agreement:      newAgreement(c),
		disk:           disk.NewSpace(c.DataDir, c.LowDisk.Of, log),
		health:         disk.NewHealth(),
	}
	n.currentConfig.Store(&n.config)

	n.diskWatch = diskWatch{dataDir: c.DataDir, health: n.health, log: log, activity: &n.activity}
	n.health.OnFailure(n.diskWatch.onFault)
	n.parts.onRun(n.disk.Run, n.diskWatch.watchHangs, n.diskWatch.watchDataFiles)
	return n
}
