package server

import (
	"context"
	"sync"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
)

// reporter collects the state of all parts of a node, for operators and for the other nodes.
type reporter struct {
	n        *Node
	features []feature
	checks   []func(context.Context, *problem.List) // ordered by severity, worst first
	delays   delays

	bucketWarning sync.Once
}

// newReporter returns a reporter for n. Call it after the node's other services have been opened.
func newReporter(n *Node) *reporter {
	r := &reporter{n: n}
	add := func(f feature) {
		r.features = append(r.features, f)
		r.checks = append(r.checks, f.Problems)
	}

	if n.backup != nil {
		// List the bucket's problems first: following their advice can prevent the loss of the
		// cluster's own checksum database.
		add(n.backup)
	}
	add(n.ownSumDB)
	r.checks = append(r.checks, n.cluster.Problems)

	for _, f := range n.role.features {
		add(f)
	}
	r.checks = append(r.checks, r.checkRules, n.tagAlarm.Problems, r.checkForgottenBucket, r.checkLostBlobs,
		r.checkAgreement, n.reloader.problems, r.checkPolicy)

	if n.follower != nil {
		add(n.follower)
	}
	if n.role.records != nil {
		r.checks = append(r.checks, func(_ context.Context, l *problem.List) { n.role.records.Problems(l) })
	}
	r.checks = append(r.checks, r.checkSources, n.ledger.Problems, r.checkCertificates, n.logins.Expiry.Problems,
		r.checkDisk, r.checkTimers, r.checkAudit, n.logs.problems, r.delays.problems, n.modules.Fetcher.Slow.Problems,
		n.copier.Problems)

	n.registerSourceMetrics()
	n.parts.onRun(r.poll)
	return r
}

// status returns the response for /status. Clients can read it, so it must not name any private
// module.
func (r *reporter) status(ctx context.Context) api.Status {
	s := api.Status{
		Version:   r.n.config.Build.Version,
		Started:   r.n.started.UTC().Truncate(time.Second),
		Ready:     okOrError(r.n.ready(ctx, forReads)),
		Writes:    okOrError(r.n.ready(ctx, forWrites)),
		Offline:   r.n.config.Offline,
		Upstream:  []string{},
		Databases: []api.Database{},
	}
	if r.n.mirror.Draining() {
		s.Ready = "draining: this mirror is about to stop"
	}

	if r.n.sources.upstream != nil {
		for _, e := range r.n.sources.upstream.Entries() {
			s.Upstream = append(s.Upstream, e.String())
		}
	}
	s.Private = r.n.sources.router.Private()
	for _, source := range r.n.sourceStates(ctx) {
		s.Sources = append(s.Sources, source.SourceState)
	}

	var err error
	if s.Node, err = r.n.replica.Status(ctx); err != nil {
		s.Ready = okOrError(err)
	}
	if s.Node.Damage != "" {
		s.Node.Damage = damagedCatalog
	}
	if ancestors, err := r.n.replica.Catalog.Ancestors(ctx); err == nil {
		s.Ancestors = append([]string{}, ancestors...)
	}

	s.Disk = r.n.disk.Status()
	s.Backlog = r.n.modules.Fetcher.Backlog()
	s.Garbage = r.garbageStatus()
	s.Scrub = r.n.upkeep.syncer.Report()
	s.Edges = r.n.edges.List(ctx)
	for i := range s.Scrub.Health.List {
		if u := &s.Scrub.Health.List[i]; r.n.isPrivate(u.Module) {
			u.Module = ""
			u.Version = ""
			u.Error = ""
		}
	}

	v := r.n.cluster.Observer.View(ctx)
	if s.Node.Leader != "" {
		s.LeaderName = v.NameOf(s.Node.Leader)
	}
	s.Zones = v.Zones
	s.Rollback = v.Level.Rollback
	s.Problems = v.Found.Public().Lines()
	if self, err := client.FindMember(v, r.n.replica.ID()); err == nil {
		s.Member = &self
	}

	for _, db := range r.n.storage.databases {
		st, err := db.Status(ctx)
		if err != nil {
			s.Ready = okOrError(err)
			continue
		}

		out := api.NewDatabase(st, r.n.privateModules.Hide)
		if f, err := r.n.replica.Catalog.Fork(ctx, st.Name); err == nil {
			out.Fork = f.String()
		}
		out.Evidence = r.n.evidence.filesOf(st.Name)
		s.Databases = append(s.Databases, out)
	}

	for _, f := range r.features {
		f.Describe(ctx, &s)
	}
	return s
}

func okOrError(err error) string {
	if err == nil {
		return "ok"
	}
	return err.Error()
}

// poll periodically refreshes the status of the other nodes, and checks whether this node's
// background work is falling behind. It runs until ctx is done.
func (r *reporter) poll(ctx context.Context) {
	for task.Sleep(ctx, 2*time.Second) {
		r.n.cluster.Poll(ctx)
		r.n.noteOutages()
		r.n.modules.Sources.AddCounters()
		r.delays.refresh(func() []delay { return r.findDelays(ctx) })
	}
}

func (r *reporter) garbageStatus() api.Garbage {
	s := api.Garbage{Garbage: r.n.upkeep.collector.Last(), Restored: r.n.storage.store.Restored()}
	if at, err := r.n.upkeep.collector.Err(); err != nil {
		s.Error = err.Error()
		s.ErrorAt = at
	}
	return s
}
