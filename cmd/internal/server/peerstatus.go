package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/cmd/internal/feature/edge"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/problem"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// selfStatus returns the status that this node sends to the other nodes.
func (r *reporter) selfStatus(ctx context.Context) cluster.Status {
	me := r.n.replica.Registration.Self()
	s := cluster.Status{Starts: me.Starts}
	s.ID = me.ID
	s.Name = me.Name
	s.Address = me.Address
	s.Zone = me.Zone
	s.Role = me.Role
	s.Version = me.Version
	s.Alive = true
	s.Sightings = r.n.replica.Histories.Digest()
	s.OwnedBucket = r.n.replica.Histories.Facts().OwnedBucket
	s.Seen = time.Now()
	s.Priority = r.n.config.Cluster.Priority
	s.KeepLeader = max(r.n.members.PinnedFor(s.Seen), r.n.replica.ResignedFor())
	s.Settings, s.Entries = r.n.agreement.local()
	s.Advisories = r.n.rules.feeds.Announced()
	s.LostHeads = r.n.ownSumDB.DB.LostHeads()
	s.Draining = r.n.mirror.Draining()
	if r.n.follower != nil {
		s.Follows = true
		s.Feed = r.n.follower.Claim()
	}

	s.Ready = okOrError(r.n.ready(ctx, forReads))
	writeErr := r.n.ready(ctx, forWrites)
	s.Writes = okOrError(writeErr)
	switch {
	case errors.Is(writeErr, errNoLeader), errors.Is(writeErr, errNoHeartbeats),
		errors.Is(writeErr, errNoMajority), errors.Is(writeErr, errFewWriters):
		s.ReadOnlyFor = problem.Quorum
	case errors.Is(writeErr, edge.ErrLinkFailing):
		s.ReadOnlyFor = problem.Centre
	}

	r.describeFetching(&s)
	if s.Draining {
		s.Ready = "about to stop"
	}

	st, err := r.n.replica.Status(ctx)
	if err != nil {
		s.Ready = err.Error()
		return s
	}
	s.Profile = st.Profile
	s.Term = st.Term
	s.Applied = st.Applied
	s.Seq = st.Seq
	s.Root = st.Root.String()
	s.ActiveLeader = r.n.replica.IsActiveLeader()
	s.Lease = r.n.replica.Lease()
	// On error, covered is 0, so the field is simply left unset.
	if covered, _ := r.n.replica.Progress.Covered(ctx); covered > s.Applied {
		s.Covered = covered
	}

	s.Unreached = r.n.members.Unreached()
	s.Proves = r.n.provenSeq(ctx)
	r.describeStorage(&s.MemberView)
	s.Problems = r.problems(ctx)
	s.CannotWrite = cannotWrite(s, st)
	s.Signs = r.n.ownSumDB.SigningNames(ctx)
	_, changes, _ := r.n.replica.Leader()
	s.LeaderChanges = &changes

	for _, db := range r.n.storage.databases {
		if st, err := db.Status(ctx); err == nil {
			s.Heads = append(s.Heads, cluster.Head{Database: st.Name, Size: st.Size, Checked: st.Checked})
		}
	}
	return s
}

// cannotWrite decides [cluster.MemberView.CannotWrite]. It ignores the faults that all nodes share,
// such as an election.
func cannotWrite(s cluster.Status, st replicate.Status) bool {
	lacksLeader := st.Leader == "" || slices.Contains(s.Unreached, st.Leader)
	isPartitioned := lacksLeader && s.Problems.Has(problem.Link)
	return isPartitioned || cmp.Or(s.NoBlobs, st.Fault, st.Refused, st.Diverged) != ""
}

// describeFetching fills in the fields of s that indicate whether this node can fetch modules for
// the cluster, and if not, why.
func (r *reporter) describeFetching(s *cluster.Status) {
	n := r.n
	if err := n.checkWritable(); err != nil {
		s.NoBlobs = err.Error()
	}
	s.Fetches = n.sources.upstream != nil && s.NoBlobs == ""
	s.Private = n.sources.router.Private()
	s.Rejected = n.sources.upstream.Refusing() != nil

	if err := n.sources.router.Outage(""); err != nil && s.Fetches {
		s.Fetches = false
		s.Silent = printable.Truncate(err.Error(), printable.MaxText)
	}

	// Peers should avoid a slow node. For public modules, they decide by Fetches.
	if err := n.cluster.Speed.Slow(); err != nil {
		s.LastResort = s.Fetches || s.Silent != ""
		s.Fetches = false
		s.Slow = err.Error()
	}
}

// describeStorage fills in the state of this node's blobs and disk, and its traffic between zones.
func (r *reporter) describeStorage(m *cluster.MemberView) {
	p := r.n.upkeep.syncer.Progress()
	m.Blobs = p.Watermark
	m.Missing = p.Missing
	m.Looked = &p.Looked
	m.MissingBytes = &p.Bytes
	m.MissingFor = new(missingFor(p))
	m.CacheSize = int64(r.n.config.Bucket.CacheSize)

	scrub := r.n.upkeep.syncer.Report()
	m.Scrubbed = scrub.Oldest
	m.Unhealed = &scrub.Health.Unhealed
	disk := r.n.disk.Status()
	m.Free = disk.Free
	m.Total = disk.Total
	m.Disk = cmp.Or(disk.State, "ok")

	for _, t := range r.n.membership.Link.WAN() {
		m.WAN = append(m.WAN, cluster.Traffic{
			From:    t.From,
			To:      m.Zone,
			Raft:    t.Raft,
			Control: t.Control,
			Blobs:   t.Blobs,
		})
	}
}
