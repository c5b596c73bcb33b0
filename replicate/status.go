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
	Cluster string `json:"cluster"` // "" while unknown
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
	Boot          string `json:"boot"`        // random id of this boot
	Starts        uint64 `json:"starts"`      // number of times the node has been started
	LastIndex     uint64 `json:"lastIndex"`   // index of the last entry in the log
	CommitIndex   uint64 `json:"commitIndex"` // highest index that this node knows to be committed
	Refused       string `json:"refused"`     // why the cluster has refused this node
	Level         int    `json:"level"`       // feature level of the cluster
	Profile       string `json:"profile"`     // Raft timeouts: "lan" or "wan"; empty for a stopped node
	// Diverged is an error message if this node's catalog was found to differ from that of the
	// quorum.
	Diverged string `json:"diverged"`

	OwnLog *catalog.OwnLog `json:"ownLog,omitempty"` // the log of private versions; nil if there are none
}

// Status returns the state of this node. It contacts no peer.
func (n *Node) Status(ctx context.Context) (Status, error) {
	c := n.core
	st := Status{ID: c.id, Role: "shutdown", Profile: c.timing.profile()}
	// After a shutdown raft may report itself as a follower, so ask it only while it is running.
	if !isClosed(c.ended) {
		addr, leader := c.leader()
		st.Role, st.Leader, st.LeaderAddress = roles[c.raft.State()], string(leader), string(addr)
		if st.Role == roles[raft.Leader] && c.conns.paused() {
			st.Role, st.Leader, st.LeaderAddress = roles[raft.Follower], "", ""
		}
	}
	if info, err := os.Stat(logPath(n.dir.path)); err == nil {
		st.LogBytes = info.Size()
	}

	if err := c.guard.Failed(); err != nil {
		st.Fault = err.Error()
	} else if err := c.guard.Paused(); err != nil {
		st.Fault, st.Full = err.Error(), errors.Is(err, errFull)
	}
	// Also report a hanging write by another component that shares the disk.
	if err := c.guard.Hanging(); err != nil && st.Fault == "" {
		st.Fault = err.Error()
	}
	if err := c.refusal.err(); err != nil {
		st.Refused = err.Error()
	}
	if err := n.dir.catalog.Diverged(); err != nil {
		st.Diverged = err.Error()
	}

	self := n.Registration.Self()
	st.Name, st.Zone, st.NodeRole, st.Version = self.Name, self.Zone, self.Role, self.Version
	st.Boot, st.Starts = self.Boot, self.Starts

	st.LastIndex, st.CommitIndex = c.raft.LastIndex(), c.raft.CommitIndex()
	err := st.fill(ctx, n.dir.catalog)
	st.Term = c.raft.CurrentTerm()
	return st, err
}

var roles = map[raft.RaftState]string{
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

// fill sets the fields that come from the catalog.
func (st *Status) fill(ctx context.Context, c *catalog.DB) error {
	s, err := c.Summary(ctx)
	st.Cluster, st.Level = s.Cluster, s.Level
	st.Applied, st.Term = s.Index, s.Term
	st.Seq, st.Root, st.Clock = s.Seq, s.Root, s.Clock
	st.Manifests, st.Conflicts, st.CatalogBytes = s.Manifests, s.Conflicts, s.Bytes
	st.Databases, st.Frozen, st.OwnLog = s.Databases, s.Frozen, s.OwnLog

	if bad := c.Damaged(); bad != nil {
		st.Damage = catalog.Printable(bad).Error()
	}
	return err
}
