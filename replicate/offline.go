package replicate

import (
	"cmp"
	"context"
	"errors"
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
	// raftLog is the Raft log, or nil if it is unreadable. It is kept open because its file lock
	// prevents the node from starting.
	raftLog    *bbolt.DB
	raftLogErr error // the error from opening the log, if any
}

// OpenCatalog opens the catalog in the data directory of a stopped node. The error matches
// [ErrLocked] if the node is running, and [fs.ErrNotExist] if there is no catalog. Problems with
// node.json or the Raft log do not make it fail; [Catalog.Check] reports them.
func OpenCatalog(dir string) (*Catalog, error) {
	if err := checkNotRestoring(dir); err != nil {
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
	if err := c.catalog.Open(openReadOnly); err != nil {
		return err
	}
	c.id, c.idErr = readIdentity(identityPath(c.dir))

	opt := *logOptions()
	opt.ReadOnly = true
	c.raftLog, c.raftLogErr = catalog.OpenBolt(logPath(c.dir), opt)
	if errors.Is(c.raftLogErr, ErrLocked) {
		return c.raftLogErr
	}
	return nil
}

// Close closes the files and unlocks the data directory.
func (c *Catalog) Close() error {
	err := c.catalog.Close()
	if c.raftLog != nil {
		err = errors.Join(err, c.raftLog.Close())
	}
	return err
}

// Status returns the part of a node's status that can be read from its files. The role is always
// "stopped".
func (c *Catalog) Status(ctx context.Context) (Status, error) {
	st := Status{ID: c.id.Node, Role: "stopped"}
	if c.raftLog != nil {
		if info, err := os.Stat(c.raftLog.Path()); err == nil {
			st.LogBytes = info.Size()
		}
	}

	err := st.readCatalog(ctx, c.catalog)
	return st, err
}

// OpenCatalogFile opens a standalone catalog file, without node.json or a Raft log. The file may
// come from anywhere, so trust its contents only after Check has passed. If a later release wrote
// the file, the error says so instead of reporting corruption.
func OpenCatalogFile(path string) (*Catalog, error) {
	c := newOffline(path)
	if err := c.catalog.Open(openReadOnly); err != nil {
		return nil, err
	}
	if err := c.catalog.CheckVersion(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// HasOtherVoters reports whether the latest Raft configuration in the catalog includes voters other
// than this node. If so, the cluster may commit entries while this node is stopped.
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
// problem. It covers bbolt pages, row encodings, manifests, proofs, the small artifacts stored in
// the catalog, the Merkle tree, tree heads and fork evidence, in one transaction. It also checks
// that node.json and the log belong to the catalog, and that every log entry is readable.
// Unprintable text in a problem is quoted.
//
// progress, if not nil, is called periodically with the number of rows checked so far and the
// total. If ctx is cancelled, its error is yielded last.
func (c *Catalog) Check(ctx context.Context, progress func(done, total int)) iter.Seq[error] {
	if c.dir == "" {
		return c.catalog.Fsck(ctx, progress, nil)
	}
	return c.catalog.Fsck(ctx, progress, func(s catalog.Tx, yield func(format string, args ...any) error) error {
		checker := fileChecker{tx: s, ctx: ctx, yield: yield}
		return cmp.Or(checker.checkFiles(c), checker.stopErr)
	})
}
