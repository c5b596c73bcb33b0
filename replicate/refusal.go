package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
)

// refusal records that the cluster has rejected this node. The node then shuts raft down, but still
// serves reads.
//
// A data directory that was rejected as a copy of another one must stay rejected, because it lacks
// the votes and acks of the original. Each restart increments the copy's start count, so nodes that
// were down in the meantime would mistake it for the newer of the two and accept it. Those nodes
// and the copy could then elect a leader that lacks committed entries. The rejection is therefore
// saved in a file until [Reset] is called:
//
//	refused.json   {"node":"…","cluster":"…","reason":"…"}
//
// The file is ignored unless both ids match. It therefore has no effect after a reset, which
// changes the node id, or after a recovery, which changes the cluster id.
type refusal struct {
	dir    *dataDir
	guard  *diskGuard
	log    *slog.Logger
	notify func(error) // may be nil

	reason atomic.Pointer[error]
	done   chan struct{} // closed when reason is set
}

const refusedName = "refused.json"

type refusalRecord struct {
	Node    string `json:"node"`
	Cluster string `json:"cluster"`
	Reason  string `json:"reason"`
}

// refuse takes this node out of the cluster. Only the first reason is kept.
func (r *refusal) refuse(reason error) {
	if r.reason.Load() == nil && errors.Is(reason, catalog.ErrClone) {
		// Save the refusal before announcing it, because the notify callback may exit the process.
		r.save(reason)
	}
	r.set(reason)
}

func (r *refusal) set(reason error) {
	if !r.reason.CompareAndSwap(nil, &reason) {
		return
	}

	close(r.done)
	r.log.Error("the cluster refuses this node", "err", reason)
	if r.notify != nil {
		go r.notify(reason)
	}
}

// err returns an error if the cluster has rejected this node.
func (r *refusal) err() error {
	if err := r.reason.Load(); err != nil {
		return fmt.Errorf("this node does not take part in its cluster: %w: %w", *err, artifact.ErrUnavailable)
	}
	return nil
}

// save writes refused.json, without retrying. If the write fails, peers still refuse this node
// after a restart, but only those that can tell that its data directory was copied from another
// node's or restored from an old image.
func (r *refusal) save(reason error) {
	note := refusalRecord{
		Node:    r.dir.id.Node,
		Cluster: cmp.Or(r.dir.clusterID(), r.dir.id.Cluster),
		Reason:  reason.Error(),
	}
	err := r.guard.Write("save the refusal of this node", func() error {
		return disk.ReplaceJSON(filepath.Join(r.dir.path, refusedName), note)
	})
	if err != nil {
		r.log.Error("the refusal of this data directory is not saved: run modmirror cluster reset --keep-blobs before the next start",
			"err", err)
	}
}

// load reads refused.json and reports whether the cluster rejected this node in an earlier run. If
// so, the rejection takes effect again.
func (r *refusal) load() (refused bool, err error) {
	path := filepath.Join(r.dir.path, refusedName)
	var note refusalRecord
	found, err := disk.ReadJSON(path, &note)
	if err != nil {
		return false, fmt.Errorf("%s: %w; the file marks this directory as a refused copy: make it a new node with modmirror cluster reset --keep-blobs",
			path, err)
	}
	if !found || note.Node != r.dir.id.Node || note.Cluster != cmp.Or(r.dir.clusterID(), r.dir.id.Cluster) {
		return false, nil
	}

	r.set(fmt.Errorf("%w; it was refused before this start, and stays so until modmirror cluster reset --keep-blobs makes it a new node: %s",
		catalog.ErrClone, note.Reason))
	return true, nil
}
