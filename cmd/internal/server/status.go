package server

import (
	"cmp"
	"context"
	"sync"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// reporter collects the state of all parts of a node, for operators and for the other nodes.
type reporter struct {
	n        *Node
	features []feature
	checks   []func(context.Context, *problemList) // ordered by severity, worst first
	delays   delays

	bucketWarning sync.Once
}

// newReporter returns the reporter of n, whose other services must be open.
func newReporter(n *Node) *reporter {
	r := &reporter{n: n}
	add := func(f feature) {
		r.features, r.checks = append(r.features, f), append(r.checks, f.problems)
	}

	if n.backup != nil {
		// List the bucket's problems first: following their advice can prevent the loss of the own
		// checksum database.
		add(n.backup)
	}
	add(n.own)
	r.checks = append(r.checks, r.checkCluster)

	if n.edge != nil {
		add(n.edge)
	}
	r.checks = append(r.checks, r.checkRules, r.checkForgottenBucket, r.checkLostBlobs,
		r.checkAgreement, n.reloader.problems, r.checkPolicy)

	if n.follower != nil {
		add(n.follower)
	}
	r.checks = append(r.checks, r.checkSources, r.checkLedger, r.checkCertificates, r.checkDisk,
		r.checkTimers, n.logs.problems, r.checkDelays)

	n.parts.onRun(r.poll)
	return r
}

// status returns the answer to /status. Clients can read it, so it names no private module.
func (r *reporter) status(ctx context.Context) api.Status {
	s := api.Status{
		Version:   r.n.config.Build.Version,
		Started:   r.n.started.UTC().Truncate(time.Second),
		Ready:     okOr(r.n.ready(ctx, false)),
		Writes:    okOr(r.n.ready(ctx, true)),
		Offline:   r.n.config.Offline,
		Upstream:  []string{},
		Databases: []api.Database{},
	}
	if r.n.mirror.Draining() {
		s.Ready = "draining: this mirror is about to stop"
	}

	if r.n.upstream != nil {
		for _, e := range r.n.upstream.Entries() {
			s.Upstream = append(s.Upstream, e.String())
		}
	}
	s.Private = r.n.sources.Private()

	var err error
	if s.Node, err = r.n.replica.Status(ctx); err != nil {
		s.Ready = okOr(err)
	}
	if s.Node.Damage != "" {
		s.Node.Damage = damagedCatalog
	}

	s.Disk, s.Garbage, s.Scrub = r.n.disk.Status(), r.garbageStatus(), r.n.mirror.Fetcher().Syncer.Report()
	s.Edges = r.n.edges.List(ctx)
	for i := range s.Scrub.Health.List {
		if u := &s.Scrub.Health.List[i]; r.n.isPrivate(u.Module) {
			u.Module, u.Version, u.Error = "", "", ""
		}
	}

	v := r.n.cluster.Observer.View(ctx)
	s.Zones, s.Problems = v.Zones, publicProblems(v)
	if self, err := client.FindMember(v, r.n.replica.ID()); err == nil {
		s.Member = &self
	}

	for _, db := range r.n.databases {
		st, err := db.Status(ctx)
		if err != nil {
			s.Ready = okOr(err)
			continue
		}

		out := api.NewDatabase(st)
		if f, err := r.n.replica.Catalog.Fork(ctx, st.Name); err == nil {
			out.Fork = f.String()
		}
		out.Evidence = r.n.evidence.filesOf(st.Name)
		s.Databases = append(s.Databases, out)
	}

	for _, f := range r.features {
		f.describe(ctx, &s)
	}
	return s
}

func okOr(err error) string {
	if err == nil {
		return "ok"
	}
	return err.Error()
}

// selfStatus returns the status that this node sends to the other nodes.
func (r *reporter) selfStatus(ctx context.Context) cluster.Status {
	me := r.n.replica.Registration.Self()
	s := cluster.Status{Starts: me.Starts}
	s.ID, s.Name, s.Address, s.Zone, s.Role, s.Version = me.ID, me.Name, me.Address, me.Zone, me.Role, me.Version
	s.Alive, s.Seen = true, time.Now()
	s.Priority, s.KeepLeader = r.n.config.Cluster.Priority, r.n.members.PinnedFor(s.Seen)
	s.Settings, s.Entries = r.n.agreement.own()
	s.Draining = r.n.mirror.Draining()
	if r.n.follower != nil {
		s.Follows = true
		s.Feed = marshalClaim(r.n.follower.Claim())
	}

	s.Ready, s.Writes = okOr(r.n.ready(ctx, false)), okOr(r.n.ready(ctx, true))
	if err := r.n.checkWritable(); err != nil {
		s.NoBlobs = err.Error()
	}

	s.Fetches, s.Private = r.n.upstream != nil && s.NoBlobs == "", r.n.sources.Private()
	if err := r.n.upstream.Silent(); err != nil && s.Fetches {
		s.Fetches, s.Silent = false, artifact.Truncate(err.Error(), artifact.MaxPlainText)
	}
	// Older releases ignore the Slow field, so a slow node also clears Fetches.
	if err := r.n.cluster.Speed.Slow(); err != nil {
		s.LastResort = s.Fetches || s.Silent != ""
		s.Fetches, s.Slow = false, err.Error()
	}
	if s.Draining {
		s.Ready = "about to stop"
	}

	st, err := r.n.replica.Status(ctx)
	if err != nil {
		s.Ready = err.Error()
		return s
	}
	s.Profile = st.Profile
	s.Term, s.Applied, s.Seq, s.Root = st.Term, st.Applied, st.Seq, st.Root.String()
	s.ActiveLeader, s.Lease = r.n.replica.IsActiveLeader(), r.n.replica.Lease()
	// On error, covered is 0, so the field is simply left unset.
	if covered, _ := r.n.replica.Progress.Covered(ctx); covered > s.Applied {
		s.Covered = covered
	}

	s.Unreached = r.n.members.Unreached()
	s.Proves = r.n.provenSeq(ctx)
	r.describeStorage(&s.MemberView)
	s.Problems, s.Signs, s.LostHeads = r.problems(ctx), r.n.own.signingNames(ctx), r.n.own.db.LostHeads()
	_, changes, _ := r.n.replica.Leader()
	s.LeaderChanges = &changes

	for _, db := range r.n.databases {
		if st, err := db.Status(ctx); err == nil {
			s.Heads = append(s.Heads, cluster.Head{Database: st.Name, Size: st.Size, Checked: st.Checked})
		}
	}
	return s
}

func (r *reporter) describeStorage(m *cluster.MemberView) {
	p := r.n.mirror.Fetcher().Syncer.Progress()
	m.Blobs, m.Missing, m.Looked, m.MissingBytes = p.Watermark, p.Missing, &p.Looked, &p.Bytes
	m.MissingFor = new(missingFor(p))
	m.CacheSize = int64(r.n.config.Bucket.CacheSize)

	scrub := r.n.mirror.Fetcher().Syncer.Report()
	m.Scrubbed, m.Unhealed = scrub.Oldest, &scrub.Health.Unhealed
	disk := r.n.disk.Status()
	m.Free, m.Total, m.Disk = disk.Free, disk.Total, cmp.Or(disk.State, "ok")

	for _, t := range r.n.membership.link.WAN() {
		m.WAN = append(m.WAN, cluster.Traffic{From: t.From, To: m.Zone, Raft: t.Raft, Control: t.Control, Blobs: t.Blobs})
	}
}

// poll periodically refreshes the status of the other nodes, and checks whether this node's
// background work is falling behind. It runs until ctx is done.
func (r *reporter) poll(ctx context.Context) {
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		r.n.cluster.Poll(ctx)
		r.delays.refresh(func() []delay { return r.lateWork(ctx) })
	}
}

func (r *reporter) garbageStatus() api.Garbage {
	s := api.Garbage{Garbage: r.n.mirror.Fetcher().Garbage.Last(), Restored: r.n.store.Restored()}
	if at, err := r.n.mirror.Fetcher().Garbage.Err(); err != nil {
		s.Error, s.ErrorAt = err.Error(), at
	}
	return s
}
