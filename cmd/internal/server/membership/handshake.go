package membership

import (
	"cmp"
	"errors"

	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// hello returns the message with which this node identifies itself when two nodes connect. It
// includes a random id of the current process (a "boot") and the number of starts so far. With
// these, the cluster can detect a node that runs on a copy of another node's data directory.
func (m *Membership) hello() peer.Hello {
	c := &m.config.Settings.Cluster // a copy would read the fields that recallCluster sets meanwhile
	id := m.config.Identity.Load()
	h := peer.Hello{
		Cluster: id.Cluster,
		Node:    id.Node,
		Name:    cmp.Or(c.NodeName, cluster.ShortID(id.Node)),
		Boot:    m.boot,
		Zone:    c.Zone,
		Role:    c.Role,
		Version: m.config.Settings.Build.Version,
		Level:   catalog.NewestLevel,
		Purpose: peer.Production,
	}
	if m.config.Settings.Bucket.ReadOnly && !m.inProduction.Load() {
		h.Purpose, h.MayBeMixed = peer.Test, id.MayBeMixed
	}

	// Raft makes its first connections before replicate.Open has returned the replica. Until then,
	// take the boot ids and the start count from m.selfEntry, which was set when this node
	// incremented its start counter.
	if self := m.selfEntry.Load(); self != nil {
		h.Boot = self.Boot
		h.Starts = self.Starts
		h.Earlier = self.EarlierBoots
	}
	if r := m.config.Replica.Load(); r != nil {
		self := r.Registration.Self()
		h.Boot = self.Boot
		h.Earlier = self.EarlierBoots
		h.Starts = announcedStarts(self.Starts, r.Registration.Counted())
		h.Cluster = cmp.Or(r.Cluster(), id.Cluster)
	}
	return h
}

// announcedStarts returns the number of times this node has started, for reporting to other nodes.
// It returns 0 if a full disk prevented the counter from being updated. With a stale count, the
// node would seem to run on an old copy of its data directory, and the cluster would tell the
// operator to discard that data.
func announcedStarts(starts uint64, counted bool) uint64 {
	if !counted {
		return 0
	}
	return starts
}

// checkPeer returns an error if the connecting node h must be refused according to the catalog, for
// example because it was removed from the cluster.
func (m *Membership) checkPeer(h peer.Hello) error {
	r := m.config.Replica.Load()
	// There is nothing to check before the catalog is open, or if the caller is a CLI command,
	// which has no role.
	if r == nil || h.Role == "" {
		return nil
	}

	if m.config.Settings.Bucket.ReadOnly && h.Purpose == peer.Production && !m.inProduction.Swap(true) {
		m.config.Log.Warn("this node has --bucket-read-only, but other members of its cluster do not: "+
			"changes here apply to all of them, and there is no backup while it leads", "member", h.Name)
	}

	p := catalog.Peer{
		ID:           h.Node,
		Name:         h.Name,
		Address:      h.Address,
		Zone:         h.Zone,
		Role:         h.Role,
		Version:      h.Version,
		Boot:         h.Boot,
		Starts:       max(h.Starts, 1),
		EarlierBoots: h.Earlier,
		Level:        h.Level,
	}
	err := r.Catalog.Check(p)
	switch {
	case errors.Is(err, catalog.ErrRemoved):
		return peer.RefuseRemoved(h)
	case errors.Is(err, catalog.ErrTooOld):
		return peer.Refuse(peer.TooOld, "%v", err)
	case errors.Is(err, catalog.ErrClone) && h.Starts == 0:
		return peer.RefuseStarting(h)
	case errors.Is(err, catalog.ErrClone):
		return peer.RefuseClone(h, m.config.Members.Find(func(o catalog.Peer) bool { return o.ID == h.Node }))
	case errors.Is(err, catalog.ErrNameTaken) && h.Cluster != "" && m.CheckLeader() != nil:
		// This catalog may lack the removal that has freed the name, and h may be the leader that
		// brings it. The leader checks the name of each node that joins or registers.
		return nil
	case errors.Is(err, catalog.ErrNameTaken):
		return peer.RefuseName(h, m.config.Members.Find(func(o catalog.Peer) bool { return o.Name == h.Name }))
	}
	return err
}
