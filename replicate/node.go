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
)

// Node is one member of a cluster. It manages the data directory and runs raft. All other
// operations are provided by the components in its exported fields. The node and its components are
// safe for concurrent use.
type Node struct {
	Catalog Reader

	Publisher Publisher
	SumDBs    SumDBs
	Tokens    Tokens
	Policies  Policies
	Retention Retention
	Blocks    Blocks
	Own       Own
	Bucket    Bucket
	Sites     Sites

	Proposer     *Proposer
	Progress     *Progress
	Levels       *Levels
	Table        *NodeTable
	Membership   *Membership
	Registration *Registration
	Handover     *Handover
	Roots        *Roots

	config     *Config
	log        *slog.Logger
	dir        *dataDir
	core       *raftCore
	tuner      *tuner
	preference *preference
	metrics    *metrics

	ready        chan struct{}         // closed when this node first becomes the active leader
	beginTermErr atomic.Pointer[error] // the last error returned by beginTerm

	closeOnce  sync.Once
	closeErr   error
	background sync.WaitGroup
}

// Open opens the node in c.Dir and starts raft. The error matches [ErrLocked] if another process
// uses the directory.
//
// For the only voter of a cluster, Open returns when it leads and has applied its log, or when a
// full disk prevents that. For any other node it returns at once: reads work, and writes work as
// soon as there is a leader.
//
// ctx applies only to Open, not to the running node. Time spent opening the files does not count
// against its deadline, because the scan of a large log cannot be interrupted.
func Open(ctx context.Context, c Config) (*Node, error) {
	c.setDefaults()
	restart := pauseDeadline(ctx)
	dir, err := lockDataDir(&c)
	if err != nil {
		return nil, fmt.Errorf("open node in %s: %w", c.Dir, catalog.Printable(err))
	}

	n := newNode(&c, dir)
	err = n.openFiles()
	if err == nil {
		if c.OnCounted != nil && n.Registration.Counted() {
			c.OnCounted(n.Registration.Self())
		}
		err = n.start()
	}
	if err == nil {
		ctx, cancel := restart()
		defer cancel()
		err = n.awaitReady(ctx)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open node in %s: %w", c.Dir, catalog.Printable(err)), n.Close())
	}
	return n, nil
}

// newNode constructs a node's components in dependency order.
func newNode(c *Config, dir *dataDir) *Node {
	db, log, id := dir.catalog, c.Log, dir.id.Node
	guard := newDiskGuard(c.Dir, c.hungLimit)
	guard.before = c.BeforeWrite
	if c.Health != nil {
		guard.Share(c.Health)
	}

	boot := newBoot(c, dir.id)
	refusal := &refusal{dir: dir, guard: guard, log: log, notify: c.OnRefused, done: make(chan struct{})}
	core := newRaftCore(c, id, guard, refusal)
	n := &Node{
		Catalog: Reader{&db.Reader, db, &broadcast{}}, config: c, log: log, dir: dir, core: core,
		tuner: &tuner{core: core, config: c}, metrics: newMetrics(), ready: make(chan struct{}),
	}

	n.Progress = &Progress{catalog: n.Catalog, core: core}
	n.Levels = &Levels{catalog: db, log: log, self: id, supported: c.level}
	n.Table = &NodeTable{catalog: db, core: core}
	n.Roots = &Roots{catalog: db, core: core, log: log, reports: map[string][]report{}}
	n.Handover = &Handover{core: core, log: log, lock: make(task.Semaphore, 1)}
	guard.OnHang(n.Handover.beginHang, n.Handover.endHang)

	n.Proposer = &Proposer{
		core: core, catalog: db, progress: n.Progress, levels: n.Levels, name: boot.self.Name,
		queue:     newProposalQueue(core, db, n.metrics, c.now),
		databases: &databaseFilter{catalog: db, log: log, onForeign: c.OnForeignDatabase, warned: map[string]bool{}},
		acks:      ackChecker{db, core, boot},
		network:   c.Network, monitor: c.Monitor,
	}

	n.Registration = &Registration{
		boot: boot, dir: dir, core: core, proposer: n.Proposer, progress: n.Progress, log: log,
		enabled: c.Network != nil,
	}
	n.Membership = &Membership{
		core: core, catalog: db, table: n.Table, proposer: n.Proposer, interval: c.reconcileInterval,
		changing: make(task.Semaphore, 1), complete: c.Complete, monitor: c.Monitor,
	}
	n.preference = &preference{
		members: n.Membership, handover: n.Handover, timing: core.timing, log: log,
		priority: c.Priority, monitor: c.Monitor, stable: c.steady,
	}

	reader, p := n.Catalog, n.Proposer
	n.SumDBs = SumDBs{reader, p}
	n.Tokens = Tokens{reader, p}
	n.Policies = Policies{db.Policies(), p}
	n.Retention = Retention{db.Retention(), p}
	n.Blocks = Blocks{db.Blocks(), p}
	n.Own = Own{db.Own(), p}
	n.Bucket = Bucket{reader, p}
	n.Sites = Sites{db.Sites(), p}
	n.Publisher = Publisher{reader, p, n.Registration, n.Retention, guard, log}
	return n
}

// pauseDeadline records how much time ctx has left. The returned function creates a new context
// with that timeout, so time spent in between does not count. Cancelling ctx also cancels the new
// context.
func pauseDeadline(ctx context.Context) func() (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	left := time.Until(deadline)
	return func() (context.Context, context.CancelFunc) {
		if !ok {
			return ctx, func() {}
		}

		later, cancel := context.WithTimeout(context.WithoutCancel(ctx), left)
		stop := context.AfterFunc(ctx, func() {
			if errors.Is(ctx.Err(), context.Canceled) {
				cancel()
			}
		})
		return later, func() { stop(); cancel() }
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

	if refused, err := n.core.refusal.load(); err != nil || !refused {
		return err
	}
	return n.core.isolate() // a refused node must not vote
}

// start starts raft, and then the goroutines of the node.
func (n *Node) start() error {
	leading := make(chan bool, 16)
	forked := task.NewSignal()
	if err := n.startRaft(leading, forked.Notify); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	n.background.Go(func() { <-n.core.closing; cancel() })
	n.observeRaft()
	n.background.Go(func() { n.superviseRaft(leading) })
	n.background.Go(n.followCatalog)
	if n.Registration.enabled {
		n.background.Go(func() { n.Registration.run(ctx) })
	}
	n.background.Go(func() { n.scrub(ctx) })
	if n.config.Profile == ProfileAuto {
		n.background.Go(func() { n.tuner.adapt(ctx) })
	}
	if n.config.OnFork != nil {
		n.background.Go(func() { notifyForks(ctx, n.dir.catalog, forked, n.config) })
	}
	go n.Proposer.queue.run()

	n.metrics.declareStatus(n.Status)
	if err := n.metrics.Register(n.config.Metrics); err != nil {
		return err
	}

	if n.core.onlyVoter() && n.core.refusal.err() == nil {
		return n.tuner.electNow()
	}
	return nil
}

// startRaft starts raft. The leading channel receives true when this node becomes the leader, and
// false when it steps down.
func (n *Node) startRaft(leading chan<- bool, forked func()) (err error) {
	c := n.core
	c.store = n.dir.store
	var backend logBackend = c.store
	if n.config.wrapLog != nil {
		backend = n.config.wrapLog(backend)
	}
	log := &logStore{logBackend: backend, guard: c.guard, ended: c.ended}

	machine := &fsm{
		catalog: n.dir.catalog, stable: log, guard: c.guard, log: n.log, metrics: n.metrics, ended: c.ended,
		forked: forked, listed: n.config.OnListing, changed: n.catalogChanged,
	}
	recent := &recentLog{
		LogStore: log, limit: maxBacklog, committed: c.followerCommit, done: machine.done.Load,
		applied: n.Catalog.applied, ended: c.ended,
	}
	machine.entries = recent

	conf := n.config.raftConfig(c.id)
	conf.NotifyCh = leading
	conf.HeartbeatTimeout, conf.ElectionTimeout = c.timing.heartbeat()+slack, c.timing.heartbeat()+slack
	conf.LeaderLeaseTimeout = c.timing.lease
	c.raft, err = safely(func() (*raft.Raft, error) { // raft panics if it cannot read an entry
		return raft.NewRaft(conf, machine, recent, log, newSnapshots(n.dir.catalog, c.guard), c.transport)
	})
	if err != nil {
		return err
	}

	log.running.Store(true)
	c.started.Store(c.raft)
	if t, ok := c.transport.(*netTransport); ok {
		t.inbox.raft.Store(c.raft)
	}
	return nil
}

// awaitReady blocks until this node is the leader and has applied its log, if it is the only voter.
// Otherwise it returns immediately. It stops waiting if the disk cannot be written or the cluster
// has rejected the node.
func (n *Node) awaitReady(ctx context.Context) error {
	c := n.core
	if !c.onlyVoter() {
		return nil
	}

	writing := c.guard.Writing()
	select {
	case <-n.ready:
		return nil
	case <-writing.Done():
		if err := c.guard.Failed(); err != nil {
			return err
		}
		n.log.Warn("the disk is full or hangs: stored modules are served, new ones are not accepted for now",
			"err", context.Cause(writing))
		return nil
	case <-c.refusal.done:
		return nil
	case <-ctx.Done():
		if err := n.beginTermErr.Load(); err != nil {
			return fmt.Errorf("wait to lead: %w: %v", ctx.Err(), *err)
		}
		return fmt.Errorf("wait to lead: %w: raft is a %s of term %d, its log ends at index %d",
			ctx.Err(), roles[c.raft.State()], c.raft.CurrentTerm(), c.raft.LastIndex())
	}
}

// catalogChanged is called by the state machine. peers is true if the node table may have changed.
func (n *Node) catalogChanged(peers bool) {
	if peers {
		n.Table.generation.Add(1)
	}
	n.Catalog.applied.wake()
}

// followCatalog reacts to catalog changes, for example by reloading the peers' addresses. It runs
// in its own goroutine, so that it does not delay the applying of entries.
func (n *Node) followCatalog() {
	seen := uint64(math.MaxUint64) // value of the node table's change counter when last checked
	leaving := false
	for {
		next := n.Catalog.Wake()
		n.Proposer.databases.warnOfForeign()

		if generation := n.Table.generation.Load(); generation != seen {
			seen = generation
			if err := n.core.addresses.load(n.dir.catalog); err != nil {
				n.log.Error("read the node table", "err", err)
			}
			if removed := n.Registration.check(); removed != nil && !leaving {
				leaving = true
				n.background.Go(func() { n.Registration.leave(removed) })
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
func (n *Node) RaftEnded() <-chan struct{} { return n.core.ended }

// closeWait bounds how long Close waits for a hanging disk.
const closeWait = 30 * time.Second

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
		case <-time.After(closeWait):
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
