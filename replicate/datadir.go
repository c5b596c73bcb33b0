package replicate

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// dataDir is a locked data directory with its node.json, log and catalog.
type dataDir struct {
	path    string
	lock    io.Closer
	id      identity // contents of node.json; not modified after startup
	store   *raftadapter.SealedLog
	catalog *catalog.DB
	cluster atomic.Pointer[string] // cache of clusterID
}

// Values for the readOnly argument of [catalog.DB.Open].
const (
	openReadOnly  = true
	openReadWrite = false
)

// lockDataDir locks c.Dir and reads node.json. For a new node, it first creates the directory and
// the file.
func lockDataDir(c *Config) (*dataDir, error) {
	if err := errors.Join(makeDir(c.Dir), makeDir(logDir(c.Dir))); err != nil {
		return nil, err
	}

	d := &dataDir{path: c.Dir, catalog: catalog.New(catalog.Path(c.Dir), c.Log)}
	var err error
	if !c.Locked {
		if d.lock, err = Lock(c.Dir); err != nil {
			return nil, errors.Join(err, d.close())
		}
	}
	if d.id, err = loadIdentity(c.Dir); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// open opens the log and then the catalog, creating both for a new node. It fails while a read-only
// tool such as fsck is running, because such tools also lock the log.
func (d *dataDir) open(c *Config, t raft.Transport) error {
	hadLog, err := exists(logPath(d.path))
	if err != nil {
		return err
	}
	if !hadLog {
		if err := d.createLog(c, t); err != nil {
			return err
		}
	}
	if d.store, err = openLog(logPath(d.path)); err != nil {
		return withAdvice(err)
	}

	if err := errors.Join(disk.Sweep(d.path), disk.Sweep(logDir(d.path))); err != nil {
		return err
	}
	if err := d.openCatalog(); err != nil {
		return err
	}

	if err := d.completeRecovery(noHook); err != nil {
		return err
	}
	return d.check()
}

func (d *dataDir) close() error {
	err := d.catalog.Close()
	if d.store != nil {
		err = errors.Join(err, d.store.Close())
	}
	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
	}
	return err
}

// createLog creates the Raft log for a new node. It fails for an existing node that has lost its
// log, because with an empty log that node could vote twice in one term.
func (d *dataDir) createLog(c *Config, t raft.Transport) error {
	if d.id.State != stateNew {
		return fmt.Errorf("there is no raft log, although node.json says that there was one; %s", restoreAdvice)
	}
	hasCatalog, err := exists(catalog.Path(d.path))
	if err != nil {
		return err
	}
	if hasCatalog {
		return fmt.Errorf("there is a catalog, but there is no raft log; %s", restoreAdvice)
	}

	if err := d.chooseCluster(c); err != nil {
		return err
	}
	servers, err := d.initialVoters(c.Found, t.LocalAddr())
	if err != nil {
		return err
	}
	return createLog(logPath(d.path), c.raftConfig(d.id.Node), t, servers)
}

// chooseCluster saves in node.json the id of the cluster that a new node is creating, or an empty
// id if the node is joining one. It is safe to overwrite an id from an earlier run: the node has no
// log yet, so that run cannot have created a cluster.
func (d *dataDir) chooseCluster(c *Config) error {
	want := ""
	switch {
	case c.Found != nil:
		want = c.Found.Cluster
	case !c.Join:
		want = cmp.Or(d.id.Cluster, rand.Text())
	}

	if want == d.id.Cluster {
		return nil
	}
	d.id.Cluster = want
	return disk.ReplaceJSON(identityPath(d.path), d.id)
}

// initialVoters returns the initial Raft members of a new cluster. The result is empty if the node
// is joining an existing cluster.
func (d *dataDir) initialVoters(f *Founding, addr raft.ServerAddress) (servers []raft.Server, err error) {
	if f == nil {
		if d.id.Cluster != "" {
			servers = []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(d.id.Node), Address: addr}}
		}
		return servers, nil
	}

	includesSelf := false
	for _, m := range f.Servers {
		s := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.Address)}
		servers = append(servers, s)
		includesSelf = includesSelf || m.ID == d.id.Node
	}
	if !includesSelf || d.id.Cluster == "" {
		return nil, fmt.Errorf("node %s is asked to found cluster %q without itself", d.id.Node, d.id.Cluster)
	}
	return servers, nil
}

// openCatalog opens the catalog. It creates one only for a new node, which cannot have applied
// anything yet.
func (d *dataDir) openCatalog() error {
	last, err := d.store.LastIndex()
	if err != nil {
		return err
	}
	// The log of a new node contains at most one entry, the cluster's initial configuration.
	if d.id.State == stateNew && last <= 1 {
		if err := catalog.Create(catalog.Path(d.path)); err != nil {
			return err
		}
	}

	err = d.catalog.Open(openReadWrite)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("the raft log ends at index %d, but there is no catalog; %s", last, restoreAdvice)
	}
	if err != nil {
		return withAdvice(err)
	}
	return nil
}

// check verifies that node.json, log and catalog belong together, and that raft can read the
// entries that it needs to start.
func (d *dataDir) check() error {
	var index, term uint64
	var cluster string
	err := d.catalog.View(func(s catalog.Tx) error {
		index, term = s.Applied()
		cluster = s.Cluster()
		return s.CheckConfig()
	})
	if errors.Is(err, catalog.ErrNewer) {
		return err // the files are intact, so do not advise a restore
	}
	if err != nil {
		return fmt.Errorf("%w; %s", err, restoreAdvice)
	}

	state, err := readLogState(d.store, index)
	if err != nil {
		return fmt.Errorf("%w; %s", err, restoreAdvice)
	}
	if err := d.id.checkLog(state); err != nil {
		return err
	}
	if err := state.checkCatalog(index, term); err != nil {
		return err
	}
	if err := d.store.CheckReadable(state.first, state.last, index); err != nil {
		return fmt.Errorf("%w; %s", err, restoreAdvice)
	}
	return d.id.checkCluster(cluster)
}

// beginBoot updates node.json before the log and the catalog are used. It increments the count of
// the node's starts, saves the cluster id, and records that both files exist. From then on, the
// node refuses to start if either is missing.
//
// A node must be able to start and serve reads on a full disk. In that case the count is saved
// later, just before the node registers with the cluster.
func (d *dataDir) beginBoot(b *boot, log *slog.Logger) error {
	// The process that created the files may have died before it fsynced their directories.
	if err := errors.Join(syncDir(logDir(d.path)), syncDir(d.path)); err != nil {
		return err
	}

	if d.id.Cluster == "" {
		id, err := viewValue(d.catalog, catalog.Tx.Cluster)
		if err != nil {
			return err
		}
		d.id.Cluster = id
	}

	wasFounded := d.id.State == stateFounded
	d.id.State = stateFounded
	err := b.save(d)
	if wasFounded && disk.IsFull(err) {
		log.Warn("the disk is full: this start is not counted yet", "err", err)
		b.unsaved.Store(true)
		return nil
	}
	return err
}

// clusterID returns the cluster id in the catalog, or "" if it has none yet. The id is cached,
// because each message between nodes needs it.
func (d *dataDir) clusterID() (id string) {
	if known := d.cluster.Load(); known != nil {
		return *known
	}

	id, _ = viewValue(d.catalog, catalog.Tx.Cluster)
	if id != "" {
		d.cluster.Store(&id)
	}
	return id
}

// commitClusterID copies the cluster id from node.json to the replicated catalog, unless the
// catalog already contains an id.
func (d *dataDir) commitClusterID(ctx context.Context, commit func(context.Context, catalog.Command) error) error {
	committedID, err := viewValue(d.catalog, catalog.Tx.Cluster)
	if err != nil || committedID != "" || d.id.Cluster == "" {
		return err
	}
	return commit(ctx, catalog.ClusterCommand{ID: d.id.Cluster})
}

// logUsage returns the size of the log file excluding free pages, and the number of entries.
func (d *dataDir) logUsage() (used int64, entries uint64, err error) {
	state, err := readLogState(d.store, 0)
	if err != nil {
		return 0, 0, err
	}
	info, err := os.Stat(logPath(d.path))
	if err != nil {
		return 0, 0, err
	}

	free := d.store.Stats().FreePageN * os.Getpagesize()
	return info.Size() - int64(free), state.last - state.first + 1, nil
}
