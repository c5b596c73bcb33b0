package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/api/edges"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/backup/tend"
	"modmirror/replicate/cluster"
	"modmirror/sumdb"
	"modmirror/sumdb/own"
)

// MemberChange is the body of POST /v1/members.
type MemberChange struct {
	Verb string `json:"verb"` // promote, demote, remove, transfer
	ID   string `json:"id"`
}

// ScrubRequest is the body of POST /v1/scrub.
type ScrubRequest struct {
	Speed int64 `json:"speed"` // bytes per second; 0: no limit
	Stop  bool  `json:"stop"`
}

// ScrubStarted is the answer to a [ScrubRequest].
type ScrubStarted struct {
	Asked time.Time `json:"asked"` // identifies the scrub in its reports
}

// ScrubReport is the answer to GET /v1/scrub.
type ScrubReport struct {
	upkeep.ScrubReport
	Bucket *tend.Status `json:"bucket,omitempty"` // nil: no --bucket
}

// AckForkRequest is the body of POST /v1/ack-fork.
type AckForkRequest struct {
	Database string `json:"query"`
}

// AckFork acknowledges a fork and returns the evidence of it.
func AckFork(ctx context.Context, n *replicate.Node, database string) (evidence []byte, err error) {
	f, err := n.Catalog.Fork(ctx, database)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("no fork of %s is waiting to be acknowledged", database)
	}
	if err != nil {
		return nil, err
	}
	return []byte(f.String()), n.SumDBs.AckFork(ctx, database)
}

// RetireRequest asks to retire one of the names of the cluster's own checksum database.
type RetireRequest struct {
	Name   string `json:"name"`
	By     string `json:"by"`
	Force  bool   `json:"force"` // even if no other name is active
	DryRun bool   `json:"dryRun"`
}

// Retirement describes the effect of a RetireRequest on clients.
type Retirement struct {
	Name own.NameStatus `json:"name"` // before the request
	Next string         `json:"next"` // the GOSUMDB value that remains; "": none
}

// TakeOverRequest asks to make this cluster the owner of its configured bucket prefix.
type TakeOverRequest struct {
	By     string `json:"by"`
	DryRun bool   `json:"dryRun"`
}

// TakeOver lists the changes that a TakeOverRequest undoes.
type TakeOver struct {
	continuous.Difference
	Owned bool `json:"owned"` // there was nothing to take over
}

// UnbindRequest frees the names of the own checksum database from a lost bucket.
type UnbindRequest TakeOverRequest

// Unbound is a name that an UnbindRequest frees.
type Unbound struct {
	Name      string `json:"name"`
	Bucket    string `json:"bucket"`
	Inherited bool   `json:"inherited"` // it is from before a restore or recovery
}

// NodePrefix is the prefix of /status and /prove on the internal port, where they need no login.
const NodePrefix = "/v1/node"

// GCRequest is the body of POST /v1/gc.
type GCRequest struct {
	DryRun bool `json:"dryRun"`
}

// Garbage is the state of a node's garbage collection.
type Garbage struct {
	upkeep.Garbage
	Restored int64     `json:"restored"` // blobs restored from the trash since the start
	Error    string    `json:"error,omitempty"`
	ErrorAt  time.Time `json:"errorTime,omitzero"`
}

// Status is the answer of /status.
type Status struct {
	Version   string           `json:"version"`
	Started   time.Time        `json:"started"`
	Ready     string           `json:"ready"`    // "ok", or why not
	Writes    string           `json:"writes"`   // "ok", or why new artifacts are not stored
	Problems  []string         `json:"problems"` // of the whole cluster, as in modmirror cluster status
	Offline   bool             `json:"offline"`
	Upstream  []string         `json:"upstream"`
	Private   map[string]bool  `json:"private,omitempty"` // by private pattern; true: its source does not answer
	Node      replicate.Status `json:"node"`
	Disk      disk.SpaceStatus `json:"disk"`
	Garbage   Garbage          `json:"garbage"`
	Databases []Database       `json:"databases"`
	OwnSumDB  *own.Status      `json:"ownSumDB,omitempty"`

	Scrub  upkeep.ScrubReport  `json:"scrub"`
	Cache  *upkeep.CacheStatus `json:"cache,omitempty"`  // nil: no --cache-size
	Follow *feed.Status        `json:"follow,omitempty"` // nil: no other mirror is followed
	Bucket *continuous.Status  `json:"bucket,omitempty"` // nil: no --bucket

	Centre *edge.Status `json:"centre,omitempty"` // nil: the node obeys no centre

	BucketScrub *tend.Status `json:"bucketScrub,omitempty"` // nil: no --bucket

	Edges []edges.Edge `json:"edges,omitempty"` // of the whole cluster

	Member *cluster.MemberView `json:"member,omitempty"` // this node's progress; nil: not a member, or unknown
	Zones  []cluster.ZoneView  `json:"zones"`            // each zone's progress, as this node sees it
}

// Database is the state of a checksum database on a node.
type Database struct {
	Name     string    `json:"name"`
	Key      string    `json:"key"`
	Size     int64     `json:"treeSize"`
	Root     tlog.Hash `json:"root"`
	Anchors  []int64   `json:"anchors"`          // sizes of the older heads that lookups are answered with
	Checked  time.Time `json:"checked,omitzero"` // when a source last confirmed the head
	Forked   bool      `json:"forked"`
	Fork     string    `json:"fork,omitempty"` // the evidence
	Evidence []string  `json:"evidence"`       // files with the evidence of all forks so far
	Sources  []Source  `json:"sources"`
}

// Source is a source of a checksum database's records.
type Source struct {
	Name   string    `json:"name"`
	Usable bool      `json:"usable"`
	Error  string    `json:"lastError,omitempty"`
	Time   time.Time `json:"lastErrorTime,omitzero"`
}

// NewDatabase converts st. It leaves out the evidence of forks.
func NewDatabase(st sumdb.Status) Database {
	s := Database{Name: st.Name, Key: st.Key, Size: st.Size, Root: st.Root, Checked: st.Checked,
		Forked: st.Forked, Anchors: []int64{}, Sources: []Source{}}
	for _, n := range []int64{st.Deep, st.Anchor} {
		if n > 0 && !slices.Contains(s.Anchors, n) {
			s.Anchors = append(s.Anchors, n)
		}
	}

	for _, src := range st.Sources {
		out := Source{Name: src.Name, Usable: src.Usable}
		if src.LastError != nil {
			out.Error, out.Time = src.LastError.Error(), src.LastAt
		}
		s.Sources = append(s.Sources, out)
	}
	return s
}

// Reloaded is the answer to POST /v1/node/reload.
type Reloaded struct {
	Error    string   `json:"error,omitempty"` // why nothing was changed; "": the reload has worked
	Changed  []string `json:"changed"`         // the settings whose new values are in force
	Restart  []string `json:"restart"`         // changed settings that need a restart
	Warnings []string `json:"warnings,omitempty"`
}
