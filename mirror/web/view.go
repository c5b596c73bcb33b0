package web

import (
	"context"
	"iter"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
)

// Source provides the data of the pages. Its methods must be safe for concurrent use and return
// quickly. They do not check access rights.
type Source interface {
	// Cluster returns the cluster as this node sees it now.
	Cluster(ctx context.Context) Cluster
	// Events returns the newest events, newest first, and a channel that the next event closes.
	Events() ([]Event, <-chan struct{})

	// Position returns the number of changes of the catalog.
	Position() int64
	// Changes yields the changes of the catalog in their order, starting at a position.
	Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error]
}

// Cluster is a mirror of one or more nodes.
type Cluster struct {
	ID         string // "": not known yet
	Self       string // name of this node
	Leader     string // name of the leader; "": there is none
	Voters     int
	Alive      int // number of reachable voters
	Versions   int64
	Offline    bool   // the operator has turned fetching off
	NotReady   string // why this node is not ready; "": it is ready
	WriteError string // why this node cannot store new artifacts; "": it can
	Problems   []string
	Zones      []Zone
	OwnNames   []OwnName
	Edges      []Edge
}

// Edge describes a group of edges that share a token.
type Edge struct {
	Name     string
	State    layout.State
	Label    string // the state in a word
	Running  int
	Lag      string
	HitRate  string
	Versions string // the versions of modmirror that they run
}

// OwnName is a name of the own checksum database.
type OwnName struct {
	Name      string
	State     layout.State
	Label     string   // the state in a word
	Signed    int64    // number of signed records
	Witnesses []string // their names
}

// Zone groups the nodes of one datacenter or rack.
type Zone struct {
	Name     string    // "": the nodes have no zone
	Complete time.Time // the zone has all artifacts committed before then; zero: unknown
	Current  bool      // the zone has all committed artifacts
	Nodes    []Node
}

// Node describes one node. For a peer, most values are from its last report.
type Node struct {
	ID, Name    string
	Version     string // the version of modmirror that it runs
	Role        string // leader, voter, replica, …
	Self        bool
	Unreachable bool
	State       layout.State
	Label       string // the state in a word or two
	Detail      string // details of the state, if any

	Seen         time.Time     // last contact
	RTT          time.Duration // 0: unknown
	Lag          int64         // committed changes that its catalog lacks; -1: unknown
	Missing      int64         // blobs that it knows are missing; -1: unknown
	MissingBytes int64         // total size of the missing blobs; 0: unknown
	Complete     time.Time     // it has all artifacts committed before then; zero: unknown
	Current      bool          // it has all committed artifacts
	Free         uint64        // free bytes on its disk
	Total        uint64        // size of its disk; 0: unknown
	Low          bool          // its disk is nearly full
	Scrubbed     time.Time     // it has verified every blob since then; zero: unknown or never
	Heads        []Head
}

// Head is a tree head of a checksum database.
type Head struct {
	Database string
	Size     int64
	Checked  time.Time // when a source last confirmed that it is the newest; zero: unknown
}

// Event is one line of the activity list. Fields that do not apply are empty.
type Event struct {
	ID      string // unique
	At      time.Time
	State   layout.State
	Label   string // stored, refused, leader, …
	Module  string // "": no module, or one whose name is hidden
	Version string
	Kind    string // info, mod or zip
	Bytes   int64
	From    string // where the artifact came from
	Reason  string // explanation, or the whole text if there is no module
}
