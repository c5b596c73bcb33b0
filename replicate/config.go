package replicate

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// Config configures a node. Only Dir is required.
type Config struct {
	Dir     string                // data directory; created if it does not exist
	Log     *slog.Logger          // if nil, nothing is logged
	Metrics prometheus.Registerer // if nil, no metrics are registered

	// Locked means that the caller holds the [Lock] of Dir until the node is closed.
	Locked bool

	// Health is shared by all components that write to the disk. If any of them hits a disk fault,
	// the node stops writing permanently and shuts raft down. Reads continue. Health may be nil if
	// nothing else uses the disk.
	Health *disk.Health

	// OnFork is called once for each committed fork of a checksum database, including forks
	// committed before Open. The calls are sequential and may block. Like all callbacks, it may be
	// nil.
	OnFork func(artifact.Fork)

	// Databases are the verifier keys of the accepted checksum databases. Keys that were configured
	// in earlier boots remain accepted. If it is nil, all databases in the catalog are accepted.
	Databases []string

	// OnForeignDatabase is called once for each checksum database key that is in the catalog, but
	// that this node does not accept (see Databases). It must not block.
	OnForeignDatabase func(database, key string)

	// OnListing is called with a module's path whenever its version list or @latest changes, in log
	// order. Installing a snapshot can change any module, and results in a single call with an
	// empty path. OnListing must not block.
	OnListing func(path string)

	// Network connects the node to its peers, and is closed with the node. If it is nil, the node
	// runs standalone and does not register in the node table.
	Network Network

	// Monitor reports the state of the peers. If it is nil, all peers count as healthy, and their
	// round-trip times are unknown.
	Monitor Monitor

	// Self contains the name, address, zone, role and version under which the node registers. The
	// default name is the first 8 characters of the id. The default role is [catalog.RoleVoter].
	Self catalog.Peer
	// IsProduction means that the node is known to be no test node; see [Identity.MayBeMixed].
	IsProduction bool

	// OnCounted is called by Open with the node's description, after the incremented start count is
	// saved and before raft dials any peer. It is not called if the disk is full; see
	// [Registration.Counted].
	OnCounted func(self catalog.Peer)

	// Found and Join apply only to a new node. If Found is set, the node creates a cluster with the
	// listed voters, which must include itself. The other voters must be new nodes that have Join
	// set. If Join is set, the node waits until a leader adds it. If neither is set, it creates a
	// single-node cluster.
	Found *Founding
	Join  bool

	// Complete reports how far the blob store of the given node, possibly this one, has caught up:
	// it contains the blobs of all catalog changes up to seq. ok is false only if that node is not
	// responding. Complete must not wait for the network. If it is nil, no node is promoted
	// automatically, and membership changes do not check for blobs.
	Complete func(id string) (seq int64, ok bool)
	Voters   int // the desired number of voters; default 3
	// OnVoteChange, if not nil, is called on the leader after it has promoted or demoted a node by
	// itself. Other changes of members wait until it returns.
	OnVoteChange func(ctx context.Context, node catalog.Peer, isVoter bool)

	// OnRefused is called once, on its own goroutine, when the cluster rejects this node
	// permanently: it was removed, its directory is a copy, or its name is taken. Reads continue.
	OnRefused func(error)

	// OnFailover is called with the id of a leader that stopped responding and has been replaced. It
	// must not block.
	OnFailover func(oldLeader string)

	// Profile selects Raft's timeouts: [ProfileLAN], the default, or [ProfileWAN].
	Profile string

	// Priority returns the leader priority of this node or of a responding peer. A leader hands over
	// to a voter with a higher priority; see [Node.YieldLeadership]. Priority must not wait for the
	// network. If it is nil, all nodes have the same priority.
	Priority func(id string) int

	// HeartbeatTimeout is how long a follower waits to hear from the leader before it starts an
	// election, under ProfileLAN. The default is 1s.
	HeartbeatTimeout  time.Duration
	CommitTimeout     time.Duration // idle time after which a leader repeats its commit index; default 500ms
	TrailingLogs      uint64        // entries kept after a snapshot, for slow followers; default 1,000,000
	SnapshotThreshold uint64        // new entries that trigger a snapshot; default 50,000
	SnapshotInterval  time.Duration // how often SnapshotThreshold is checked; default 5m
	LogBudget         int64         // log size limit in bytes, which overrides TrailingLogs; default 8 GiB

	// BeforeWrite, if set, is called before each write to the log or the catalog. If it returns an
	// error, the write is skipped and fails with that error. Simulations use it to fake a full or
	// broken disk.
	BeforeWrite func(what string) error

	// Now returns the cluster time, and whether enough members have confirmed it. It must not wait.
	// The default is this node's clock.
	Now func() (now time.Time, ok bool)

	reconcileInterval time.Duration // how often the leader checks the members; default 1s
	// stablePeriod is how long a condition must persist before the leader reacts to it by replacing
	// a voter or handing over the leadership. The default is 1m.
	stablePeriod time.Duration

	wrapLog   func(raftadapter.Backend) raftadapter.Backend // set by tests to make the disk fail
	hungLimit time.Duration                                 // set by tests; default disk.HungLimit
	level     int                                           // set by tests; default catalog.NewestLevel
}

// Monitor reports the last known state of a node's peers. Its methods must not wait for the
// network.
type Monitor interface {
	// Health returns the state of a peer.
	Health(id string) Health

	// Trip returns the current round-trip time to a peer. ok is false if it is unknown.
	Trip(id string) (trip time.Duration, ok bool)

	// LeaderPinned reports whether an operator has chosen the leader, which overrides priorities.
	LeaderPinned() bool
}

type noMonitor struct{}

func (noMonitor) Health(string) Health              { return Health{Responding: true, FitToLead: true} }
func (noMonitor) Trip(string) (time.Duration, bool) { return 0, false }
func (noMonitor) LeaderPinned() bool                { return false }

func (c *Config) setDefaults() {
	if c.OnListing == nil {
		c.OnListing = func(string) {}
	}
	if c.Priority == nil {
		c.Priority = func(string) int { return 0 }
	}
	if c.Monitor == nil {
		c.Monitor = noMonitor{}
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))

	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, time.Second)
	c.CommitTimeout = cmp.Or(c.CommitTimeout, 500*time.Millisecond)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, uint64(fault.Limit("trailing-logs", 1_000_000)))
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, uint64(fault.Limit("snapshot-threshold", 50_000)))
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval,
		time.Duration(fault.Limit("snapshot-interval", int64(5*time.Minute))))
	c.LogBudget = cmp.Or(c.LogBudget, 8<<30)

	c.hungLimit = cmp.Or(c.hungLimit, disk.HungLimit())
	c.level = cmp.Or(c.level, catalog.NewestLevel)
	if c.Now == nil {
		c.Now = func() (time.Time, bool) { return time.Now(), true }
	}
	c.reconcileInterval = cmp.Or(c.reconcileInterval, time.Second)
	c.stablePeriod = cmp.Or(c.stablePeriod, time.Duration(fault.Limit("steady", int64(time.Minute))))

	if c.Self.Address == "" && c.Network != nil {
		c.Self.Address = c.Network.Addr().String()
	}
	c.Voters = cmp.Or(c.Voters, 3)
}

// Founding is the first configuration of a cluster with several voters.
type Founding struct {
	Cluster string   // permanent id of the cluster
	Servers []Member // the initial voters
}

// raftConfig returns raft's initial settings.
func (c *Config) raftConfig(id string) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(id)

	timing := newTiming(c)
	conf.HeartbeatTimeout = timing.heartbeatTimeout()
	conf.ElectionTimeout = timing.heartbeatTimeout()
	conf.LeaderLeaseTimeout = timing.lease
	conf.CommitTimeout = c.CommitTimeout

	// Keep the batches small. Every RPC has the same 10 s timeout, so a larger batch of entries
	// might not arrive in time on a slow network.
	conf.MaxAppendEntries = 64
	conf.BatchApplyCh = true

	conf.TrailingLogs = c.TrailingLogs
	conf.SnapshotThreshold = c.SnapshotThreshold
	conf.SnapshotInterval = c.SnapshotInterval
	// The catalog file already contains the applied state, so there is nothing to restore.
	conf.NoSnapshotRestoreOnStart = true

	conf.NoLegacyTelemetry = true
	conf.Logger = raftadapter.NewLogger(c.Log)
	return conf
}
