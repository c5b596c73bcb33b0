package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// Node is one member of a cluster. It manages the data directory and runs raft. All other
// operations are provided by the components in its exported fields. The node and its components are
// safe for concurrent use.
type Node struct {
	Catalog Reader

	// Each of these components reads and commits one kind of replicated data.
	Publisher Publisher
	SumDBs    SumDBs
	Tokens    Tokens
	Policies  Policies
	Retention Retention
	Blocks    Blocks
	Own       Own
	Bucket    Bucket
	Sites     Sites

	// These components manage the Raft log and the members of the cluster.
	Proposer     *Proposer
	Progress     *Progress
	Levels       *Levels
	Table        *NodeTable
	Membership   *Membership
	Registration *Registration
	Handover     *Handover
	Roots        *Roots
	Histories    *Histories

	config  *Config
	log     *slog.Logger
	dir     *dataDir
	core    *raftCore
	metrics *metrics
	copies  commitWatch // see [Node.NoteCopy]

	ready        chan struct{}         // closed when this node first becomes the active leader
	beginTermErr atomic.Pointer[error] // the last error returned by beginTerm

	closeOnce  sync.Once
	closeErr   error
	background sync.WaitGroup
}

// Open opens the node in c.Dir and starts raft. The error matches [ErrLocked] if another process
// uses the directory.
//
// If the node is the only voter of its cluster, Open waits until the node is the leader and has
// applied its log, unless a full disk prevents that. Otherwise Open does not wait for an election.
// Reads work immediately, and writes work as soon as there is a leader.
//
// ctx applies only to Open, not to the running node. Time spent opening the files does not count
// against its deadline, because the scan of a large log cannot be interrupted.
func Open(ctx context.Context, c Config) (*Node, error) {
	c.setDefaults()
	resumeDeadline := pauseDeadline(ctx)
	dir, err := lockDataDir(&c)
	if err != nil {
		return nil, fmt.Errorf("open node in %s: %w", c.Dir, catalog.Printable(err))
	}

	n := newNode(&c, dir)
	if err := n.open(resumeDeadline); err != nil {
		err = fmt.Errorf("open node in %s: %w", c.Dir, catalog.Printable(err))
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// open opens the node's files, starts raft, and waits until the node is ready. It calls
// resumeDeadline to get the context for the wait; see [pauseDeadline].
func (n *Node) open(resumeDeadline func() (context.Context, context.CancelFunc)) error {
	if err := n.openFiles(); err != nil {
		return err
	}
	if n.config.OnCounted != nil && n.Registration.Counted() {
		n.config.OnCounted(n.Registration.Self())
	}
	if err := n.start(); err != nil {
		return err
	}

	ctx, cancel := resumeDeadline()
	defer cancel()
	return n.awaitReady(ctx)
}

// pauseDeadline records how much time ctx has left. The returned function creates a new context
// with that timeout, so time spent in between does not count. Cancelling ctx also cancels the new
// context.
func pauseDeadline(ctx context.Context) func() (context.Context, context.CancelFunc) {
	deadline, hasDeadline := ctx.Deadline()
	remaining := time.Until(deadline)
	return func() (context.Context, context.CancelFunc) {
		if !hasDeadline {
			return ctx, func() {}
		}

		resumed, cancel := context.WithTimeout(context.WithoutCancel(ctx), remaining)
		stop := context.AfterFunc(ctx, func() {
			if errors.Is(ctx.Err(), context.Canceled) {
				cancel()
			}
		})
		return resumed, func() {
			stop()
			cancel()
		}
	}
}

func (n *Node) openFiles() error {
	if err := n.dir.open(n.config, n.core.transport); err != nil {
		return err
	}
	if err := n.dir.beginBoot(n.Registration.boot, n.log); err != nil {
		return err
	}
	if err := n.Proposer.databases.load(n.dir.path, n.config.Databases); err != nil {
		return err
	}
	if err := n.Histories.load(); err != nil {
		return err
	}

	refused, err := n.core.refusal.load()
	if err != nil {
		return err
	}
	if refused {
		// The cluster rejected this node in an earlier run, so the node must not vote.
		return n.core.isolate()
	}
	return nil
}

// start starts raft, and then the goroutines of the node.
func (n *Node) start() error {
	leading := make(chan bool, 16)
	forked := task.NewSignal()
	if err := n.startRaft(leading, forked.Notify); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	n.background.Go(func() {
		<-n.core.closing
		cancel()
	})
	n.observeRaft()
	n.background.Go(func() { n.superviseRaft(leading) })
	if peers := n.core.peers; peers != nil {
		n.background.Go(func() { peers.WatchLeader(ctx, raft.ServerID(n.core.id)) })
	}
	n.background.Go(n.followCatalog)
	if n.Registration.enabled {
		n.background.Go(func() { n.Registration.run(ctx) })
	}
	n.background.Go(func() { n.scrub(ctx) })
	if n.config.OnFork != nil {
		n.background.Go(func() { notifyForks(ctx, n.dir.catalog, forked, n.config) })
	}
	go n.Proposer.queue.run()

	n.metrics.declareStatus(n.Status)
	if err := n.metrics.Register(n.config.Metrics); err != nil {
		return err
	}

	if n.core.isOnlyVoter() && n.core.refusal.err() == nil {
		return raftadapter.ElectNow(n.core.raft)
	}
	return nil
}

// startRaft starts raft. The leading channel receives true when this node becomes the leader, and
// false when it steps down. The onFork function is called whenever evidence that a checksum
// database has forked may have been committed.
func (n *Node) startRaft(leading chan<- bool, onFork func()) (err error) {
	core := n.core
	core.store = n.dir.store
	var backend raftadapter.Backend = core.store
	if n.config.wrapLog != nil {
		backend = n.config.wrapLog(backend)
	}
	store := &raftadapter.LogStore{
		Backend:      backend,
		Disk:         core.guard,
		DamageAdvice: restoreAdvice,
		Shutdown:     core.shutdown,
		OnAppend:     n.noteAppend,
	}

	machine := &fsm{
		catalog:   n.dir.catalog,
		stable:    store,
		guard:     core.guard,
		log:       n.log,
		metrics:   n.metrics,
		shutdown:  core.shutdown,
		applying:  &core.applying,
		onFork:    onFork,
		onListing: n.config.OnListing,
		onChange:  n.catalogChanged,
	}
	recent := &raftadapter.RecentLog{
		LogStore:    store,
		CommitIndex: core.followerCommit,
		LastApplied: machine.lastApplied.Load,
		NextApplied: n.Catalog.Wake,
		Shutdown:    core.shutdown,
	}
	machine.entries = recent

	conf := n.config.raftConfig(core.id)
	conf.NotifyCh = leading

	// raft panics if it cannot read an entry.
	core.raft, err = raftadapter.CatchPanicValue(func() (*raft.Raft, error) {
		return raft.NewRaft(conf, machine, recent, store, newSnapshotStore(n.dir.catalog, core.guard), core.transport)
	})
	if err != nil {
		return err
	}

	store.SetRunning()
	core.started.Store(core.raft)
	if core.peers != nil {
		core.peers.Attach(core.raft)
	}
	return nil
}

// awaitReady returns immediately unless this node is the only voter. In that case it blocks until
// the node is the leader and has applied its log. It stops waiting if the disk cannot be written or
// the cluster has rejected the node.
func (n *Node) awaitReady(ctx context.Context) error {
	core := n.core
	if !core.isOnlyVoter() {
		return nil
	}

	writing := core.guard.Writing()
	select {
	case <-n.ready:
		return nil
	case <-writing.Done():
		if err := core.guard.Failed(); err != nil {
			return err
		}
		n.log.Warn("the disk is full or hangs: stored modules are served, new ones are not accepted for now",
			"err", context.Cause(writing))
		return nil
	case <-core.refusal.done:
		return nil
	case <-ctx.Done():
		if err := n.beginTermErr.Load(); err != nil {
			return fmt.Errorf("wait to lead: %w: %v", ctx.Err(), *err)
		}
		return fmt.Errorf("wait to lead: %w: raft is a %s of term %d, its log ends at index %d",
			ctx.Err(), roleNames[core.raft.State()], core.raft.CurrentTerm(), core.raft.LastIndex())
	}
}

// catalogChanged wakes the goroutines that are waiting for a change to the catalog. The state
// machine calls it after applying entries or a snapshot.
func (n *Node) catalogChanged(peersChanged bool) {
	if peersChanged {
		n.Table.generation.Add(1)
	}
	n.core.applying.Store(0) // all caches are invalidated now
	n.Catalog.applied.wake()
}

// followCatalog reacts to catalog changes, for example by reloading the peers' addresses. It runs
// in its own goroutine, so that it does not slow down the state machine.
func (n *Node) followCatalog() {
	lastGeneration := uint64(math.MaxUint64) // value of the node table's change counter when last checked
	leaving := false
	for {
		next := n.Catalog.Wake()
		n.Proposer.databases.reportForeignKeys()

		if generation := n.Table.generation.Load(); generation != lastGeneration {
			lastGeneration = generation
			if err := n.core.addresses.load(n.dir.catalog); err != nil {
				n.log.Error("read the node table", "err", err)
			}
			if removedErr := n.Registration.check(); removedErr != nil && !leaving {
				leaving = true
				n.background.Go(func() { n.Registration.leave(removedErr) })
			}
		}

		n.Roots.update()
		n.Roots.compareAll()

		select {
		case <-next:
		case <-n.core.closing:
			return
		}
	}
}

// scrub scans the catalog file for damage. The catalog itself records any damage that is found.
func (n *Node) scrub(ctx context.Context) {
	begin := time.Now()
	if err := n.dir.catalog.Scrub(ctx); err == nil && n.dir.catalog.Damaged() == nil {
		n.log.Debug("checked the catalog", "took", time.Since(begin))
	}
}

// ID returns the permanent id of the node.
func (n *Node) ID() string { return n.core.id }

// Cluster returns the id of the cluster, or "" while it is unknown. Once known, it does not
// change while the node is open.
func (n *Node) Cluster() string { return n.dir.clusterID() }

// Wake returns a channel that is closed the next time log entries are applied. Tasks that run only
// on the leader use it together with [Node.IsActiveLeader].
func (n *Node) Wake() <-chan struct{} { return n.Catalog.Wake() }

// RaftEnded returns a channel that is closed when raft shuts down, for example after a disk fault.
// By then the node has tried to hand over its leadership.
func (n *Node) RaftEnded() <-chan struct{} { return n.core.shutdown }

// closeTimeout bounds how long Close waits for a hanging disk.
const closeTimeout = 30 * time.Second

// Close stops raft and closes the files. Committed entries are already durable. If the disk
// hangs, Close returns an error after 30 s.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		close(n.core.closing)
		done := make(chan error, 1)
		go func() { done <- n.awaitAndClose() }()
		select {
		case n.closeErr = <-done:
			n.metrics.Unregister()
		case <-time.After(closeTimeout):
			n.closeErr = errors.New("close node: the disk hangs")
		}
	})
	return n.closeErr
}

// awaitAndClose waits for the goroutines of the node, and then closes its files.
func (n *Node) awaitAndClose() error {
	n.background.Wait()
	if n.core.raft != nil {
		n.Proposer.queue.wait()
		n.Handover.close()
	}
	// Close the transport here too. raft does not close it if raft never started, or if it shut
	// down by itself.
	return errors.Join(n.dir.close(), n.core.transport.(raft.WithClose).Close())
}
