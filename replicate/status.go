package replicate

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/replicate/catalog"
)

// Status is the state of one node.
type Status struct {
	ID      string `json:"id"`      // the id of this node
	Cluster string `json:"cluster"` // the cluster's id; "" while unknown
	// Role is the Raft state: "leader", "follower", "candidate" or "shutdown". It is "stopped" if
	// the status was read from the files of a node that is not running.
	Role      string    `json:"role"`
	Leader    string    `json:"leader"`  // the leader's id; "" while there is none
	Term      uint64    `json:"term"`    // the current Raft term
	Applied   uint64    `json:"applied"` // index of the last entry that is in the catalog
	Seq       int64     `json:"seq"`     // number of leaves in the catalog's Merkle tree
	Root      tlog.Hash `json:"root"`    // root hash of the catalog's Merkle tree
	Manifests int64     `json:"manifests"`
	Conflicts int64     `json:"conflicts"`
	// Clock is the catalog's newest timestamp. The catalog contains every change made up to that
	// time.
	Clock        time.Time `json:"clock"`
	CatalogBytes int64     `json:"catalogBytes"`
	LogBytes     int64     `json:"logBytes"`
	Databases    []string  `json:"databases"` // trusted checksum databases
	// Frozen lists the checksum databases that have forked. They accept no new records until an
	// operator acknowledges the fork.
	Frozen []string `json:"frozen"`
	Fault  string   `json:"fault"` // why this node cannot write; "" if it can
	Full   bool     `json:"full"`  // true if Fault is only due to a full disk
	// Damage describes any corruption that was found in the catalog. If it is set, some rows may
	// appear to be missing.
	Damage        string `json:"damage"`
	LeaderAddress string `json:"leaderAddress"`
	Name          string `json:"name"`
	Zone          string `json:"zone"`
	NodeRole      string `json:"nodeRole"` // RoleVoter or RoleReplica
	Version       string `json:"version"`
	Boot          string `json:"boot"`        // random id that changes each time the node starts
	Starts        uint64 `json:"starts"`      // number of times the node has been started
	LastIndex     uint64 `json:"lastIndex"`   // index of the last entry in the log
	CommitIndex   uint64 `json:"commitIndex"` // highest index that this node knows to be committed
	Refused       string `json:"refused"`     // why the cluster has refused this node
	Level         int    `json:"level"`       // feature level of the cluster
	Profile       string `json:"profile"`     // Raft timeouts: "lan" or "wan"; empty for a stopped node
	// Diverged is an error message if this node's catalog was found to differ from the catalog on a
	// majority of the voters.
	Diverged string `json:"diverged"`

	OwnLog *catalog.OwnLog `json:"ownLog,omitempty"` // the log of private versions; nil if there are none
}

// Status returns the state of this node. It does not contact any peers.
func (n *Node) Status(ctx context.Context) (Status, error) {
	core := n.core
	st := Status{ID: core.id, Role: "shutdown", Profile: core.timing.profile}
	// After a shutdown raft may report itself as a follower, so ask it only while it is running.
	if !isClosed(core.shutdown) {
		addr, leader := core.leader()
		st.Role = roleNames[core.raft.State()]
		st.Leader = string(leader)
		st.LeaderAddress = string(addr)

		// raft may not have noticed yet that this leader has disconnected from its peers.
		if st.Role == roleNames[raft.Leader] && core.conns.Paused() {
			st.Role = roleNames[raft.Follower]
			st.Leader = ""
			st.LeaderAddress = ""
		}
	}
	if info, err := os.Stat(logPath(n.dir.path)); err == nil {
		st.LogBytes = info.Size()
	}

	if err := core.guard.Failed(); err != nil {
		st.Fault = err.Error()
	} else if err := core.guard.Paused(); err != nil {
		st.Fault = err.Error()
		st.Full = errors.Is(err, errFull)
	}
	// Also report a hanging write by another component that shares the disk.
	if err := core.guard.Hanging(); err != nil && st.Fault == "" {
		st.Fault = err.Error()
	}
	if err := core.refusal.err(); err != nil {
		st.Refused = err.Error()
	}
	if err := n.dir.catalog.Diverged(); err != nil {
		st.Diverged = err.Error()
	}

	self := n.Registration.Self()
	st.Name = self.Name
	st.Zone = self.Zone
	st.NodeRole = self.Role
	st.Version = self.Version
	st.Boot = self.Boot
	st.Starts = self.Starts

	st.LastIndex = core.raft.LastIndex()
	st.CommitIndex = core.raft.CommitIndex()
	err := st.readCatalog(ctx, n.dir.catalog)
	st.Term = core.raft.CurrentTerm()
	return st, err
}

var roleNames = map[raft.RaftState]string{
	raft.Follower: "follower", raft.Candidate: "candidate", raft.Leader: "leader", raft.Shutdown: "shutdown",
}

// Failed returns the disk fault that has stopped this node's writes until it restarts, or nil.
func (n *Node) Failed() error { return n.core.guard.Failed() }

// WritesPaused returns an error while a full or hanging disk keeps this node from writing committed
// entries.
func (n *Node) WritesPaused() error { return n.core.guard.Paused() }

// Slow returns the total duration of recent slow writes to the log and the catalog, or 0 if the
// disk is not slow. See [disk.Stopwatch.Slow].
func (n *Node) Slow() time.Duration { return n.core.guard.Slow() }

// readCatalog sets the fields that come from the catalog.
func (st *Status) readCatalog(ctx context.Context, c *catalog.DB) error {
	summary, err := c.Summary(ctx)
	st.Cluster = summary.Cluster
	st.Level = summary.Level
	st.Applied = summary.Index
	st.Term = summary.Term
	st.Seq = summary.Seq
	st.Root = summary.Root
	st.Clock = summary.Clock
	st.Manifests = summary.Manifests
	st.Conflicts = summary.Conflicts
	st.CatalogBytes = summary.Bytes
	st.Databases = summary.Databases
	st.Frozen = summary.Frozen
	st.OwnLog = summary.OwnLog

	if damageErr := c.Damaged(); damageErr != nil {
		st.Damage = catalog.Printable(damageErr).Error()
	}
	return err
}
