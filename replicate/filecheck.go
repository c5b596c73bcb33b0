package replicate

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// fileChecker checks node.json and the raft log against the catalog.
type fileChecker struct {
	tx      catalog.Tx
	ctx     context.Context
	yield   func(format string, args ...any) error
	stopErr error // set once yield returns an error to stop the check
}

// report passes a problem to the caller of [Catalog.Check]. It returns an error once that caller
// wants no more problems. Ignoring the error is safe, because later calls do nothing but return it.
func (k *fileChecker) report(format string, args ...any) error {
	if k.stopErr == nil {
		k.stopErr = k.yield(format, args...)
	}
	return k.stopErr
}

func (k *fileChecker) checkFiles(c *Catalog) error {
	index, _ := k.tx.Applied()
	if _, at := k.tx.Members(); at == 0 && index > 0 {
		k.report("the catalog does not say who the members of its cluster are")
	}
	if k.tx.Cluster() == "" && len(k.tx.Trusted()) > 0 {
		k.report("the catalog does not say which cluster it belongs to")
	}

	if c.idErr != nil {
		k.report("%w", describeFileError("node.json", c.idErr))
	} else if begun, err := c.id.recoveryPending(k.tx); begun && err == nil {
		return k.report("a recovery of this node was begun and is not complete: run modmirror cluster recover, or start the node")
	} else if err := c.id.checkCluster(k.tx.Cluster()); err != nil {
		k.report("%w", err)
	}

	if c.raftLogErr != nil {
		return k.report("%w", describeFileError("raft log", c.raftLogErr))
	}
	return k.checkLog(c)
}

// checkLog checks that the raft log's bbolt pages are intact, that the log belongs to the catalog,
// and that every entry is valid.
func (k *fileChecker) checkLog(c *Catalog) error {
	db := c.raftLog
	if err := catalog.CheckPages(db.Path()); err != nil {
		return k.report("raft log: %w", err) // a file with damaged pages is not safe to read further
	}

	opt := logOptions()
	opt.ReadOnly = true
	store, err := newLog(db.Path(), opt)
	if err != nil {
		return k.report("raft log: %w", err)
	}
	defer store.Close()

	err = raftadapter.CatchPanic(func() error {
		return db.View(func(tx *bbolt.Tx) error { return k.checkLogContent(c, tx, store) })
	})
	if err == nil || errors.Is(err, catalog.ErrStopped) || k.ctx.Err() != nil {
		return err
	}
	return k.report("raft log: %w", err)
}

// checkLogContent checks a raft log that has passed [catalog.CheckPages], and so is safe to read.
// tx and store are two views of the same file.
func (k *fileChecker) checkLogContent(c *Catalog, tx *bbolt.Tx, store *raftadapter.SealedLog) error {
	logs := tx.Bucket([]byte("logs"))
	if logs == nil || tx.Bucket([]byte("conf")) == nil {
		return k.report("raft log: it lacks a bucket")
	}

	var err error
	for p := range tx.Check(bbolt.WithKVStringer(bbolt.HexKVStringer())) { // the channel must be drained
		if err == nil {
			err = k.report("raft log: pages: %v", p)
		}
	}
	if err != nil {
		return err
	}

	index, term := k.tx.Applied()
	state, err := readLogState(store, index)
	if err == nil && c.idErr == nil {
		err = c.id.checkLog(state)
	}
	if err == nil {
		err = state.checkCatalog(index, term)
	}
	if err != nil {
		k.report("%w", err)
	}

	entries := entryChecker{fileChecker: k, store: store, state: state}
	return logs.ForEach(entries.check)
}

// describeFileError describes a missing or unreadable file in one line.
func describeFileError(what string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no %s", what)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// entryChecker checks the entries of a log in index order.
type entryChecker struct {
	*fileChecker
	store     *raftadapter.SealedLog
	state     logState
	prevIndex uint64 // the index of the previous entry; 0 at first
	maxTerm   uint64 // the highest term so far
}

func (e *entryChecker) check(key, _ []byte) error {
	if e.stopErr != nil {
		return e.stopErr
	}
	if err := e.ctx.Err(); err != nil {
		return err
	}
	if len(key) != 8 {
		return e.report("raft log: entry %x: malformed index", key)
	}

	index := binary.BigEndian.Uint64(key)
	gap := e.prevIndex > 0 && index != e.prevIndex+1
	coveredBySnapshot := e.prevIndex < e.state.snapshotIndex && index <= e.state.snapshotIndex+1
	if gap && !coveredBySnapshot {
		e.report("raft log: the entries between %d and %d are missing", e.prevIndex, index)
	}

	var l raft.Log
	if err := e.store.GetLog(index, &l); err != nil {
		e.prevIndex = index
		return e.report("%w", err)
	}

	err := raftadapter.CatchPanic(func() error { return checkEntry(l) })
	if err == nil && (l.Term < e.maxTerm || l.Term > e.state.term) {
		err = fmt.Errorf("its term is %d, the previous entry's is %d, and the current term is %d",
			l.Term, e.maxTerm, e.state.term)
	}
	e.prevIndex = index
	e.maxTerm = max(l.Term, e.maxTerm)
	if err != nil {
		return e.report("raft log: entry %d: %w", index, err)
	}
	return nil
}

func checkEntry(l raft.Log) error {
	switch l.Type {
	case raft.LogCommand:
		_, err := catalog.ParseEntry(l.Data)
		return err
	case raft.LogConfiguration:
		raft.DecodeConfiguration(l.Data) // panics if the data is malformed
		return nil
	case raft.LogNoop, raft.LogBarrier:
		return nil
	}
	return fmt.Errorf("unknown type %d", l.Type)
}
