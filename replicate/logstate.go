package replicate

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"modmirror/replicate/raftadapter"
)

// This package's keys in the bbolt bucket "conf" of the log file.
var (
	keyNode = []byte("modmirror/node") // id of the node that wrote the log

	// keyInstalled holds the index of the last installed snapshot. The startup check allows the
	// catalog to be ahead of the log only up to this index, so it is written before the snapshot
	// replaces the catalog. An outdated copy of the log lacks the new value and fails that check.
	keyInstalled = []byte("modmirror/installed")
)

// logState is the metadata of a log.
type logState struct {
	first, last   uint64 // indexes of the first and last entry; 0 if the log is empty
	term          uint64 // the current term, or 0 if none is stored
	snapshotIndex uint64 // index of the last installed snapshot, or 0
	node          string // id of the node that wrote the log
	// entryTerm is the term that the log records for the last entry applied to the catalog. It is 0
	// if the log does not contain that entry.
	entryTerm uint64
}

// readLogState reads the log's metadata. The applied argument is the index of the last entry that
// was applied to the catalog.
func readLogState(store *raftadapter.SealedLog, applied uint64) (state logState, err error) {
	err = raftadapter.CatchPanic(func() (err error) {
		if state.first, err = store.FirstIndex(); err != nil {
			return err
		}
		if state.last, err = store.LastIndex(); err != nil {
			return err
		}
		if state.term, err = readUint64(store, raftadapter.KeyCurrentTerm); err != nil {
			return err
		}
		if state.snapshotIndex, err = readUint64(store, keyInstalled); err != nil {
			return err
		}

		node, err := store.Get(keyNode)
		if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return err
		}
		state.node = string(node)

		var l raft.Log
		err = store.GetLog(applied, &l)
		if errors.Is(err, raft.ErrLogNotFound) {
			return nil
		}
		state.entryTerm = l.Term
		return err
	})
	return state, err
}

// readUint64 returns the number that the log file stores under key, or 0 if the key is absent.
func readUint64(store *raftadapter.SealedLog, key []byte) (uint64, error) {
	b, err := store.Get(key)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("the raft log has a malformed %s: %x", key, b)
	}
	return store.GetUint64(key)
}

// checkCatalog verifies that the log is consistent with a catalog whose last applied entry has the
// given index and term. This detects a log that was replaced by an empty or outdated file. With
// such a log, the node could vote twice in one term, and committed entries could be lost.
func (state logState) checkCatalog(index, term uint64) error {
	switch {
	case index > 0 && state.term == 0:
		return fmt.Errorf("the catalog ends at index %d, but the raft log knows of no term: it is not the log of this catalog; %s",
			index, restoreAdvice)
	case state.term < term:
		return fmt.Errorf("the catalog ends in term %d, but the raft log knows of no term after %d: it is older than the catalog; %s",
			term, state.term, restoreAdvice)
	case index > max(state.last, state.snapshotIndex):
		return fmt.Errorf("the catalog ends at index %d, but the raft log at %d: it is older than the catalog; %s",
			index, state.last, restoreAdvice)
	case state.first > index+1:
		return fmt.Errorf("the catalog ends at index %d, but the raft log begins at %d: the catalog is older than the log; %s",
			index, state.first, restoreAdvice)
	case state.entryTerm != 0 && state.entryTerm != term:
		return fmt.Errorf("entry %d is of term %d in the raft log, and of term %d in the catalog: they are from different nodes; %s",
			index, state.entryTerm, term, restoreAdvice)
	}
	return nil
}

// checkLog verifies that this node wrote the log. Another node's log may not list this node as a
// member, in which case this node would wait for a leader forever.
func (id identity) checkLog(state logState) error {
	if state.node != id.Node {
		return fmt.Errorf("node.json is of node %q, the raft log of node %q; %s", id.Node, state.node, restoreAdvice)
	}
	return nil
}

// checkCluster verifies that node.json and the catalog belong to the same cluster.
func (id identity) checkCluster(cluster string) error {
	if cluster != "" && id.Cluster != "" && cluster != id.Cluster {
		return fmt.Errorf("node.json is of cluster %s, the catalog of cluster %s; %s",
			id.Cluster, cluster, restoreAdvice)
	}
	return nil
}
