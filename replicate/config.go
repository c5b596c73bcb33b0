package replicate

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/catalog"
)

// Config configures a node. Only Dir is required.
type Config struct {
	Dir     string                // data directory; created if it does not exist
	Log     *slog.Logger          // nil discards
	Metrics prometheus.Registerer // nil: no metrics

	// Health is shared by all users of the disk. After a fault in any of them, the node stops
	// writing permanently and ends raft. Reads continue. nil: the node is the only user.
	Health *disk.Health

	// OnFork is called once for each committed fork of a checksum database, also for those from
	// before Open. The calls are sequential and may block. It may be nil, like all callbacks.
	OnFork func(artifact.Fork)

	// Databases are the verifier keys of the accepted checksum databases. Keys of earlier boots
	// stay accepted. nil: all databases in the catalog are accepted.
	Databases []string

	// OnForeignDatabase is called once for each key in the catalog that this node does not
	// accept. It must not block.
	OnForeignDatabase func(database, key string)

	// OnListing is called with the path of each changed listing, in log order. After a snapshot
	// was installed, it is called with "". It must not block.
	OnListing func(path string)

	// Network connects the node with its peers, and is closed with the node. nil: the node is
	// alone, and does not register.
	Network Network

	// Monitor reports the state of the peers. If it is nil, all peers count as healthy, and their
	// round trips are unknown.
	Monitor Monitor

	// Self has the name, address, zone, role and version that the node registers. The default
	// name is the first 8 characters of the id. The default role is [catalog.RoleVoter].
	Self catalog.Peer

	// OnCounted is called by Open with the node's description, after the boot is counted and
	// before raft dials any peer. It is not called on a full disk; see Registration.Counted.
	OnCounted func(self catalog.Peer)

	// Found and Join apply only to a new node. With Found, it founds a cluster with these voters,
	// itself included; the others must be new nodes with Join. With Join, it waits until a leader
	// adds it. With neither, it founds a cluster alone.
	Found *Founding
	Join  bool

	// Complete returns the seq up to which a node, possibly this one, holds every blob. ok is
	// false only if the node does not answer, and not if it lacks blobs. Complete must not wait
	// for the network. nil: no node is promoted automatically, and member changes ignore blobs.
	Complete func(id string) (seq int64, ok bool)
	Voters   int // the wanted number of voters; default 3

	// OnRefused is called once, on its own goroutine, when the cluster rejects this node
	// permanently: it was removed, its directory is a copy, or its name is taken. Reads continue.
	OnRefused func(error)

	// Profile selects Raft's timeouts: [ProfileLAN], the default, [ProfileWAN] or [ProfileAuto].
	// FirstTrip is the longest round trip to a peer that was measured before Open, or 0.
	Profile   string
	FirstTrip time.Duration

	// Priority returns the leader priority of a node, possibly this one. ok is false if it is
	// unknown. The leadership moves to a voter of higher priority. Priority must not wait for the
	// network. nil: all are equal.
	Priority func(id string) (priority int, ok bool)

	HeartbeatTimeout  time.Duration // silence after which a follower starts an election, with ProfileLAN; default 1s
	CommitTimeout     time.Duration // idle time after which a leader repeats its commit index; default 500ms
	TrailingLogs      uint64        // entries kept after a snapshot, for slow followers; default 1,000,000
	SnapshotThreshold uint64        // new entries that trigger a snapshot; default 50,000
	SnapshotInterval  time.Duration // how often SnapshotThreshold is checked; default 5m
	LogBudget         int64         // bytes above which fewer than TrailingLogs are kept; default 8 GiB

	// BeforeWrite lets a simulation fill or break the disk. It is called before each write to the
	// log or the catalog, and its error takes the place of that write. nil: all writes are made.
	BeforeWrite func(what string) error

	reconcileInterval time.Duration // how often the leader checks the members; default 1s
	steady            time.Duration // how long a condition must last to move a vote or the leader; default 1m

	wrapLog   func(logBackend) logBackend // set by tests to make the disk fail
	hungLimit time.Duration               // set by tests; default disk.HungLimit
	level     int                         // set by tests; default catalog.NewestLevel
	now       func() time.Time            // set by tests; default time.Now
}

// Monitor reports what a node last heard from its peers. Its methods must not wait for the
// network.
type Monitor interface {
	// Fit reports whether a peer is known to be able to vote and lead: it answers, accepts new
	// artifacts, and is not about to stop.
	Fit(id string) bool

	// Silent reports whether a peer is known not to answer. Without a quorum of voters that
	// answer, a proposal fails sooner.
	Silent(id string) bool

	// OneWay reports whether a peer reaches this node, although this node has not reached the peer
	// for several seconds. If that peer leads, a proposal fails at once.
	OneWay(id string) bool

	// Trip returns the current round trip to a peer. ok is false if it is unknown.
	Trip(id string) (trip time.Duration, ok bool)

	// LeaderPinned reports whether an operator has chosen the leader, which overrides priorities.
	LeaderPinned() bool
}

type noMonitor struct{}

func (noMonitor) Fit(string) bool                   { return true }
func (noMonitor) Silent(string) bool                { return false }
func (noMonitor) OneWay(string) bool                { return false }
func (noMonitor) Trip(string) (time.Duration, bool) { return 0, false }
func (noMonitor) LeaderPinned() bool                { return false }

func (c *Config) setDefaults() {
	if c.OnListing == nil {
		c.OnListing = func(string) {}
	}
	if c.Monitor == nil {
		c.Monitor = noMonitor{}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}

	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, time.Second)
	c.CommitTimeout = cmp.Or(c.CommitTimeout, 500*time.Millisecond)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, uint64(fault.Limit("trailing-logs", 1_000_000)))
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, uint64(fault.Limit("snapshot-threshold", 50_000)))
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval,
		time.Duration(fault.Limit("snapshot-interval", int64(5*time.Minute))))
	c.LogBudget = cmp.Or(c.LogBudget, 8<<30)

	c.hungLimit = cmp.Or(c.hungLimit, disk.HungLimit())
	c.level = cmp.Or(c.level, catalog.NewestLevel)
	if c.now == nil {
		c.now = time.Now
	}
	c.reconcileInterval = cmp.Or(c.reconcileInterval, time.Second)
	c.steady = cmp.Or(c.steady, time.Duration(fault.Limit("steady", int64(time.Minute))))

	if c.Self.Address == "" && c.Network != nil {
		c.Self.Address = c.Network.Addr().String()
	}
	c.Voters = cmp.Or(c.Voters, 3)
}

// Founding is the first configuration of a cluster with several voters.
type Founding struct {
	Cluster string   // permanent id of the cluster
	Servers []Member // its voters
}

// raftConfig returns raft's initial settings; startRaft adds the timing of the profile.
// MaxAppendEntries stays at 64, because an RPC has 10 s whatever its size.
func (c *Config) raftConfig(id string) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(id)
	r.HeartbeatTimeout, r.ElectionTimeout = c.HeartbeatTimeout, c.HeartbeatTimeout
	r.LeaderLeaseTimeout = c.HeartbeatTimeout / 2
	r.CommitTimeout = c.CommitTimeout
	r.MaxAppendEntries = 64
	r.BatchApplyCh = true

	r.TrailingLogs = c.TrailingLogs
	r.SnapshotThreshold, r.SnapshotInterval = c.SnapshotThreshold, c.SnapshotInterval
	r.NoSnapshotRestoreOnStart = true // the catalog is the snapshot

	r.NoLegacyTelemetry = true
	r.Logger = newRaftLogger(c.Log)
	return r
}
