package replicate

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"modmirror/replicate/catalog"
)

// Keys in the bbolt bucket "conf" of the log file.
var (
	keyCurrentTerm = []byte("CurrentTerm")
	keyVoteTerm    = []byte("LastVoteTerm")
	keyVoteFor     = []byte("LastVoteCand")
	keyNode        = []byte("modmirror/node") // id of the node that wrote the log

	// keyInstalled holds the index of the last installed snapshot. The startup check allows the
	// catalog to be ahead of the log only up to this index, so it is written before the snapshot
	// replaces the catalog. An outdated copy of the log lacks the new value and fails that check.
	keyInstalled = []byte("modmirror/installed")
)

// logState is the metadata of a log.
type logState struct {
	first, last uint64 // indexes of the first and last entry; 0 if the log is empty
	term        uint64 // the current term, or 0 if none is stored
	installed   uint64 // index of the last installed snapshot, or 0
	node        string // id of the node that wrote the log
	// entryTerm is the term that the log records for the last entry applied to the catalog. It is 0
	// if the log does not contain that entry.
	entryTerm uint64
}

// readLogState reads the log's metadata. The applied argument is the index of the last entry that
// was applied to the catalog.
func readLogState(store *sealedLog, applied uint64) (f logState, err error) {
	number := func(key []byte) (uint64, error) {
		b, err := store.Get(key)
		if errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return 0, nil
		}
		if err == nil && len(b) != 8 {
			err = fmt.Errorf("the raft log has a malformed %s: %x", key, b)
		}
		if err != nil {
			return 0, err
		}
		return store.GetUint64(key)
	}

	err = catalog.Safely(true, func() (err error) {
		if f.first, err = store.FirstIndex(); err != nil {
			return err
		}
		if f.last, err = store.LastIndex(); err != nil {
			return err
		}
		if f.term, err = number(keyCurrentTerm); err != nil {
			return err
		}
		if f.installed, err = number(keyInstalled); err != nil {
			return err
		}

		node, err := store.Get(keyNode)
		if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return err
		}
		f.node = string(node)

		var l raft.Log
		err = store.GetLog(applied, &l)
		if errors.Is(err, raft.ErrLogNotFound) {
			return nil
		}
		f.entryTerm = l.Term
		return err
	})
	return f, err
}

// checkCatalog verifies that the log belongs to a catalog that ends at index and term. A lost or
// outdated log has forgotten votes and entries. The node could then vote twice in a term, and
// committed entries could be lost.
func (f logState) checkCatalog(index, term uint64) error {
	switch {
	case index > 0 && f.term == 0:
		return fmt.Errorf("the catalog ends at index %d, but the raft log knows of no term: it is not the log of this catalog; %s",
			index, restoreAdvice)
	case f.term < term:
		return fmt.Errorf("the catalog ends in term %d, but the raft log knows of no term after %d: it is older than the catalog; %s",
			term, f.term, restoreAdvice)
	case index > max(f.last, f.installed):
		return fmt.Errorf("the catalog ends at index %d, but the raft log at %d: it is older than the catalog; %s",
			index, f.last, restoreAdvice)
	case f.first > index+1:
		return fmt.Errorf("the catalog ends at index %d, but the raft log begins at %d: the catalog is older than the log; %s",
			index, f.first, restoreAdvice)
	case f.entryTerm != 0 && f.entryTerm != term:
		return fmt.Errorf("entry %d is of term %d in the raft log, and of term %d in the catalog: they are not of one node; %s",
			index, f.entryTerm, term, restoreAdvice)
	}
	return nil
}

// checkLog verifies that this node wrote the log. If it started with another node's log, it would
// wait for a leader forever.
func (id identity) checkLog(f logState) error {
	if f.node != id.Node {
		return fmt.Errorf("node.json is of node %q, the raft log of node %q; %s", id.Node, f.node, restoreAdvice)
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
