package web

import (
	"context"
	"iter"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web/layout"
)

// Source provides the data that the pages display. Its methods must be safe for concurrent use and
// return quickly. They do not check access rights.
type Source interface {
	// Cluster returns the cluster as this node sees it now.
	Cluster(ctx context.Context) Cluster
	// Events returns recent events, newest first, and a channel that is closed when another is
	// added.
	Events() ([]Event, <-chan struct{})

	// Position returns the number of changes made to the catalog so far.
	Position() int64
	// Changes yields the catalog's changes in order, starting at the given position.
	Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error]
}

// Cluster is the state of the mirror's nodes, as shown on the health page.
type Cluster struct {
	Self       string // name of this node
	Leader     string // name of the leader; empty if there is none
	Voters     int
	Alive      int // number of reachable voters
	ReadOnly   int // number of reachable voters that cannot write
	Unlinked   int // number of further voters that do not count because of broken links
	Versions   int64
	Offline    bool   // the operator has turned fetching off
	NotReady   string // why this node is not ready; empty if it is
	WriteError string // the error that keeps this node from storing new artifacts, if any
	// OthersMayCommit means that this node cannot commit, but the cause may be its own links.
	OthersMayCommit bool
	// PassThrough means that this node fetches and serves new public versions without a quorum.
	PassThrough bool
	Problems    problem.List
	Zones       []Zone
	OwnNames    []OwnName
	Edges       []Edge
}

// Edge describes a group of edges that use the same token. An edge is a cache in front of this
// mirror that is not a member of its cluster.
type Edge struct {
	Name     string
	State    layout.State
	Label    string // a one-word description of State
	Running  int
	Lag      string
	HitRate  string
	Versions string // the modmirror versions that these edges run
}

// OwnName is the status of one of the names under which the mirror signs its own checksum database.
type OwnName struct {
	Name      string
	State     layout.State
	Label     string   // a one-word description of State
	Signed    int64    // number of signed records
	Witnesses []string // names of the witnesses
}

// Zone groups the nodes of one datacenter or rack.
type Zone struct {
	Name     string    // empty for nodes without a zone
	Complete time.Time // the zone has all artifacts committed before this time; zero if unknown
	Current  bool      // the zone has all committed artifacts
	Nodes    []Node
}

// Node describes one node. For a peer, most values are from its last report.
type Node struct {
	ID, Name    string
	Version     string // the version of modmirror that it runs
	Role        string // the node's role in the cluster, such as "leader", "voter" or "replica"
	Self        bool
	Unreachable bool
	State       layout.State
	Label       string // a short description of State
	Detail      string // details of the state, if any

	Seen         time.Time     // when the node was last heard from
	RTT          time.Duration // round-trip time; 0 if unknown
	Lag          int64         // number of committed changes not yet applied; -1 if unknown
	Missing      int64         // number of blobs known to be missing; -1 if unknown
	MissingBytes int64         // total size of the missing blobs; 0 if unknown
	Complete     time.Time     // the node has all artifacts committed before this time; zero if unknown
	Current      bool          // whether the node has a copy of every committed artifact
	Free         uint64        // free disk space, in bytes
	Total        uint64        // disk size in bytes; 0 if unknown
	Low          bool          // whether the node's disk is nearly full
	Scrubbed     time.Time     // every blob has been verified since this time; zero if unknown or never
}

// Event is one line of the activity list. Fields that do not apply are empty.
type Event struct {
	ID      string // uniquely identifies the event
	At      time.Time
	State   layout.State
	Label   string // the type of event, such as "stored", "refused" or "leader"
	Module  string // empty if the event is not about a module, or the name is hidden
	Version string
	Kind    string // info, mod or zip
	Bytes   int64
	From    string // where the artifact came from
	// Reason explains the event. If the event is not about a module, it is the entire message.
	Reason string
}
