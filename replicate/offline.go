package replicate

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"slices"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"modmirror/replicate/catalog"
)

// Catalog is the read-only catalog of a stopped node. It is safe for concurrent use.
type Catalog struct {
	*catalog.Reader
	catalog *catalog.DB
	dir     string // the data directory; empty if opened with OpenCatalogFile
	id      identity
	idErr   error // the error from reading node.json, if any
	// log is the Raft log, or nil if it is unreadable. It is kept open because its file lock
	// prevents the node from starting.
	log    *bbolt.DB
	logErr error // the error from opening the log, if any
}

// OpenCatalog opens the catalog in the data directory of a stopped node. The error matches
// [ErrLocked] if the node runs, and [fs.ErrNotExist] if there is no catalog. Problems with
// node.json and the log are left to Check.
func OpenCatalog(dir string) (*Catalog, error) {
	if err := checkRestored(dir); err != nil {
		return nil, err
	}

	c := newOffline(catalog.Path(dir))
	c.dir = dir
	if err := c.open(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func newOffline(path string) *Catalog {
	c := catalog.New(path, nil)
	return &Catalog{Reader: &c.Reader, catalog: c}
}

func (c *Catalog) open() error {
	if err := c.catalog.Open(true); err != nil {
		return err
	}
	c.id, c.idErr = readIdentity(identityPath(c.dir))

	opt := *logOptions()
	opt.ReadOnly = true
	c.log, c.logErr = catalog.OpenBolt(logPath(c.dir), opt)
	if errors.Is(c.logErr, ErrLocked) {
		return c.logErr
	}
	return nil
}

// Close releases the directory.
func (c *Catalog) Close() error {
	err := c.catalog.Close()
	if c.log != nil {
		err = errors.Join(err, c.log.Close())
	}
	return err
}

// Status returns the fields that the catalog provides. The role is "stopped".
func (c *Catalog) Status(ctx context.Context) (Status, error) {
	st := Status{ID: c.id.Node, Role: "stopped"}
	if c.log != nil {
		if info, err := os.Stat(c.log.Path()); err == nil {
			st.LogBytes = info.Size()
		}
	}

	err := st.fill(ctx, c.catalog)
	return st, err
}

// missing describes a missing or unreadable file in one line.
func missing(what string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no %s", what)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// OpenCatalogFile opens a standalone catalog file, without node.json or a Raft log. The file may
// come from anywhere, so trust its contents only after Check has passed. If a later release wrote
// the file, the error says so instead of reporting corruption.
func OpenCatalogFile(path string) (*Catalog, error) {
	c := newOffline(path)
	if err := c.catalog.Open(true); err != nil {
		return nil, err
	}
	if err := c.catalog.CheckVersion(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// HasOtherVoters reports whether the last configuration in the catalog has other voters. If so, the
// cluster may commit entries while this node is stopped.
func (c *Catalog) HasOtherVoters(ctx context.Context) (others bool, err error) {
	err = c.catalog.Read(ctx, func(s catalog.Tx) error {
		conf, _ := s.Members()
		others = slices.ContainsFunc(conf.Servers, func(m raft.Server) bool {
			return m.Suffrage == raft.Voter && string(m.ID) != c.id.Node
		})
		// Without node.json this node's id is unknown. Assume that a sole member is this node.
		if c.idErr != nil {
			others = len(conf.Servers) > 1
		}
		return nil
	})
	return others, err
}

// Check verifies the catalog, using only its content and the trusted keys, and yields every
// problem. It covers pages, encodings, manifests, proofs, inline bytes, the Merkle tree, tree
// heads and evidence, in one transaction. It also checks that node.json and the log belong to the
// catalog, and that every log entry is readable. Unprintable text in a problem is quoted.
//
// progress, if not nil, is called periodically with the number of checked rows and of all rows.
// If ctx ends, its error is yielded last.
func (c *Catalog) Check(ctx context.Context, progress func(done, total int)) iter.Seq[error] {
	if c.dir == "" {
		return c.catalog.Fsck(ctx, progress, nil)
	}
	return c.catalog.Fsck(ctx, progress, func(s catalog.Tx, bad func(format string, args ...any) error) error {
		k := fileChecker{tx: s, ctx: ctx, yield: bad}
		return cmp.Or(k.checkFiles(c), k.stopped)
	})
}

// fileChecker checks node.json and the log against the catalog.
type fileChecker struct {
	tx      catalog.Tx
	ctx     context.Context
	yield   func(format string, args ...any) error
	stopped error // set once yield returns an error to stop the check
}

// report passes a problem to the caller of Check. If it returns an error, the check should stop.
func (k *fileChecker) report(format string, args ...any) error {
	if k.stopped == nil {
		k.stopped = k.yield(format, args...)
	}
	return k.stopped
}

func (k *fileChecker) checkFiles(c *Catalog) error {
	index, _ := k.tx.Applied()
	if _, at := k.tx.Members(); at == 0 && index > 0 {
		k.report("the catalog does not say who the members of its cluster are")
	}
	if k.tx.Cluster() == "" && len(k.tx.Trusted()) > 0 {
		k.report("the catalog does not say of which cluster it is")
	}

	if c.idErr != nil {
		k.report("%w", missing("node.json", c.idErr))
	} else if begun, err := c.id.recoveryPending(k.tx); begun && err == nil {
		return k.report("a recovery of this node was begun and is not complete: run modmirror cluster recover, or start the node")
	} else if err := c.id.checkCluster(k.tx.Cluster()); err != nil {
		k.report("%w", err)
	}

	if c.logErr != nil {
		return k.report("%w", missing("raft log", c.logErr))
	}
	return k.checkLog(c)
}

// checkLog checks the raft log: its pages, that it belongs to the catalog, and every entry.
func (k *fileChecker) checkLog(c *Catalog) error {
	db := c.log
	if err := catalog.CheckPages(db.Path()); err != nil {
		return k.report("raft log: %w", err) // a file with damaged pages is not safe to read further
	}
	store, err := newLog(db.Path(), true)
	if err != nil {
		return k.report("raft log: %w", err)
	}
	defer store.Close()

	err = catalog.Safely(true, func() error {
		return db.View(func(tx *bbolt.Tx) error { return k.checkLogContent(c, tx, store) })
	})
	if err == nil || errors.Is(err, catalog.ErrStopped) || k.ctx.Err() != nil {
		return err
	}
	return k.report("raft log: %w", err)
}

// checkLogContent checks a log that is safe to read. tx and store are two views of the same file.
func (k *fileChecker) checkLogContent(c *Catalog, tx *bbolt.Tx, store *sealedLog) error {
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
	f, err := readLogState(store, index)
	if err == nil && c.idErr == nil {
		err = c.id.checkLog(f)
	}
	if err == nil {
		err = f.checkCatalog(index, term)
	}
	if err != nil {
		k.report("%w", err)
	}

	e := entryChecker{fileChecker: k, store: store, state: f}
	return logs.ForEach(e.check)
}

// entryChecker checks the entries of a log in index order.
type entryChecker struct {
	*fileChecker
	store *sealedLog
	state logState
	index uint64 // the index of the previous entry; 0 at first
	term  uint64 // the highest term so far
}

func (e *entryChecker) check(key, _ []byte) error {
	if err := cmp.Or(e.stopped, e.ctx.Err()); err != nil {
		return err
	}
	if len(key) != 8 {
		return e.report("raft log: entry %x: malformed index", key)
	}

	index := binary.BigEndian.Uint64(key)
	gap := e.index > 0 && index != e.index+1
	coveredBySnapshot := e.index < e.state.installed && index <= e.state.installed+1
	if gap && !coveredBySnapshot {
		e.report("raft log: the entries between %d and %d are missing", e.index, index)
	}

	var l raft.Log
	if err := e.store.GetLog(index, &l); err != nil {
		e.index = index
		return e.report("%w", err)
	}

	err := catalog.Safely(true, func() error { return checkEntry(l) })
	if err == nil && (l.Term < e.term || l.Term > e.state.term) {
		err = fmt.Errorf("its term is %d, the previous entry's is %d, and the current term is %d",
			l.Term, e.term, e.state.term)
	}
	e.index, e.term = index, max(l.Term, e.term)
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
	case raft.LogNoop, raft.LogBarrier:
	default:
		return fmt.Errorf("unknown type %d", l.Type)
	}
	return nil
}
