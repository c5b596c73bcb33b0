package server

import (
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/movedtags"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/wiring"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// lateParts names the cycles among the parts: each field is a part that an earlier one calls back.
// A callback that is made before its target exists reads the target here. All other code uses the
// fields of Node, which are set by the time that it gets them.
type lateParts struct {
	// Raft and the internal port run while the node still opens, so their callbacks check for nil.
	identity atomic.Pointer[replicate.Identity] // set before the internal port opens
	replica  atomic.Pointer[replicate.Node]     // the sources also ask it what is stored or private
	mirror   atomic.Pointer[mirror.Mirror]      // once it is set, all earlier parts may be used too

	// Requests and background work come after these are set. A callback of Raft must check mirror first.
	storage  *storageParts // the cluster asks whether this node can write
	modules  *wiring.Parts // the catalog, the cluster, the backup and the events call them
	reporter *reporter     // the cluster sends this node's status to the others
	router   *router       // the console calls the API, in a table that contains the console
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

	// withoutRules lets a restore drill verify every stored version, also those that a rule refuses.
	withoutRules bool
}

// newNode returns a node with the parts that need neither the data directory nor another host.
func newNode(c config.Node, log *slog.Logger) *Node {
	modules := c.Private.Modules()
	metrics := newRegistry(c.Build)
	log = slog.New(modules.Handler(log.Handler()))

	n := &Node{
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
	n.movedTags = &movedtags.Queue{DataDir: c.DataDir, Now: n.members.Now, Log: log}

	n.diskWatch = diskWatch{dataDir: c.DataDir, health: n.health, log: log, activity: &n.activity}
	n.health.OnFailure(n.diskWatch.onFault)
	n.parts.onRun(n.disk.Run, n.diskWatch.watchHangs, n.diskWatch.watchDataFiles)
	return n
}
