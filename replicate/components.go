package replicate

import (
	"modmirror/mirror/base/task"
)

// newNode constructs a node's components in dependency order. It does not start them.
func newNode(c *Config, dir *dataDir) *Node {
	guard := newDiskGuard(c.Dir, c.hungLimit)
	guard.beforeWrite = c.BeforeWrite
	if c.Health != nil {
		guard.Share(c.Health)
	}

	boot := newBoot(c, dir.id)
	refusal := &refusal{
		dir:    dir,
		guard:  guard,
		log:    c.Log,
		notify: c.OnRefused,
		done:   make(chan struct{}),
	}
	core := newRaftCore(c, dir.id.Node, guard, refusal)

	db := dir.catalog
	n := &Node{
		Catalog: Reader{Reader: &db.Reader, db: db, applied: &broadcast{}},
		config:  c,
		log:     c.Log,
		dir:     dir,
		core:    core,
		metrics: newMetrics(),
		ready:   make(chan struct{}),
	}

	n.Progress = &Progress{catalog: n.Catalog, core: core}
	n.Levels = &Levels{catalog: db, log: c.Log, self: core.id, supported: c.level, now: c.Now}
	n.Table = &NodeTable{catalog: db, core: core}
	n.Roots = &Roots{catalog: db, core: core, log: c.Log, reports: map[string][]rootReport{}}
	n.Handover = &Handover{core: core, log: c.Log, lock: make(task.Semaphore, 1)}
	guard.OnHang(n.Handover.beginHang, n.Handover.endHang)

	n.initProposer(boot)
	n.initMembership(boot)
	n.initDataAccess()
	return n
}

func (n *Node) initProposer(boot *boot) {
	db := n.dir.catalog
	databases := &databaseFilter{
		catalog:   db,
		log:       n.log,
		onForeign: n.config.OnForeignDatabase,
		warned:    map[string]bool{},
	}

	n.Proposer = &Proposer{
		core:      n.core,
		catalog:   db,
		progress:  n.Progress,
		queue:     newProposalQueue(n.core, db, n.metrics, n.config),
		levels:    n.Levels,
		databases: databases,
		acks:      ackChecker{catalog: db, core: n.core, boot: boot},
		name:      boot.self.Name,
		network:   n.config.Network,
		monitor:   n.config.Monitor,
	}

	n.Histories = newHistories(n.dir, n.Proposer, n.log)
}

// initMembership constructs the components that decide which nodes belong to the cluster, and which
// of them vote.
func (n *Node) initMembership(boot *boot) {
	n.Registration = &Registration{
		boot:     boot,
		dir:      n.dir,
		core:     n.core,
		proposer: n.Proposer,
		progress: n.Progress,
		log:      n.log,
		enabled:  n.config.Network != nil,
	}

	n.Membership = &Membership{
		core:        n.core,
		catalog:     n.dir.catalog,
		table:       n.Table,
		proposer:    n.Proposer,
		interval:    n.config.reconcileInterval,
		changeLock:  make(task.Semaphore, 1),
		completeSeq: n.config.Complete,
		monitor:     n.config.Monitor,
	}
}

// initDataAccess constructs the components through which callers read and commit replicated data.
func (n *Node) initDataAccess() {
	db := n.dir.catalog
	n.SumDBs = SumDBs{Reader: n.Catalog, proposer: n.Proposer}
	n.Tokens = Tokens{Reader: n.Catalog, proposer: n.Proposer}
	n.Policies = Policies{Policies: db.Policies(), proposer: n.Proposer}
	n.Retention = Retention{Retention: db.Retention(), proposer: n.Proposer}
	n.Blocks = Blocks{Blocks: db.Blocks(), proposer: n.Proposer}
	n.Own = Own{Own: db.Own(), proposer: n.Proposer}
	n.Bucket = Bucket{catalog: n.Catalog, proposer: n.Proposer}
	n.Sites = Sites{Sites: db.Sites(), proposer: n.Proposer}

	n.Publisher = Publisher{
		histories:    n.Histories,
		Reader:       n.Catalog,
		proposer:     n.Proposer,
		registration: n.Registration,
		retention:    n.Retention,
		guard:        n.core.guard,
		log:          n.log,
	}
}
