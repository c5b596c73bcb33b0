package server

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror/artifact"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/pages"
	"modmirror/replicate/cluster"
	"modmirror/sumdb/own"
)

// pageSource implements [web.Source]. Every client can read the pages, so its answers must not
// contain the addresses of nodes.
type pageSource struct{ n *Node }

func (s pageSource) Cluster(ctx context.Context) web.Cluster {
	v := s.n.cluster.Observer.View(ctx)
	q := v.Quorum()
	c := web.Cluster{ID: v.Cluster, Self: v.NameOf(v.From), Voters: q.Voters, Alive: q.Alive,
		Offline: s.n.config.Offline}
	if v.Leader != "" {
		c.Leader = v.NameOf(v.Leader)
	}
	if st, err := s.n.replica.Status(ctx); err == nil {
		c.Versions = st.Manifests
	} else {
		c.NotReady = listener.PublicText(err.Error())
	}

	c.Problems, c.Edges = publicProblems(v), edgeRows(s.n.edges.List(ctx))
	if st, _ := s.n.own.monitor.Status(ctx); st != nil { // catalog damage is reported elsewhere
		for _, name := range st.Names {
			addOwnName(&c, name)
		}
	}

	now, complete := time.Now(), make(map[string]time.Time)
	for _, z := range v.Zones {
		complete[z.Zone] = z.Complete
	}
	for _, m := range v.Nodes {
		if m.ID == v.From {
			c.NotReady = cmp.Or(c.NotReady, listener.PublicText(m.Ready))
			c.WriteError = listener.PublicText(m.Writes)
		}

		i := slices.IndexFunc(c.Zones, func(z web.Zone) bool { return z.Name == m.Zone })
		if i < 0 {
			i = len(c.Zones)
			z := web.Zone{Name: m.Zone}
			z.Complete, z.Current = completeness(now, complete[m.Zone])
			c.Zones = append(c.Zones, z)
		}
		c.Zones[i].Nodes = append(c.Zones[i].Nodes, nodeCard(v, m))
	}

	slices.SortFunc(c.Zones, func(a, b web.Zone) int { return cmp.Compare(a.Name, b.Name) })
	for _, z := range c.Zones {
		slices.SortFunc(z.Nodes, func(a, b web.Node) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
		})
	}
	return c
}

func addOwnName(c *web.Cluster, n own.NameStatus) {
	row := web.OwnName{Name: n.Name, Label: n.State, Signed: n.Signed}
	if n.State != own.Active {
		row.State = layout.Note
	}
	if len(n.Warnings()) > 0 {
		row.State = layout.Warn
	}

	for _, key := range n.Witnesses {
		name, _, _ := strings.Cut(key, "+")
		row.Witnesses = append(row.Witnesses, name)
	}
	c.OwnNames = append(c.OwnNames, row)
}

// nodeCard describes a member for the cluster map. It rounds numbers to the displayed precision, so
// that changes too small to see do not trigger a page update.
func nodeCard(v cluster.View, m cluster.MemberView) web.Node {
	c := web.Node{
		ID: m.ID, Name: m.Name, Version: m.Version, Role: m.Suffrage(), Self: m.ID == v.From,
		Unreachable: !m.Alive, Lag: -1, Missing: -1, Scrubbed: m.Scrubbed,
		Free: coarse(m.Free), Total: coarse(m.Total), Low: m.Disk == "low" || m.Disk == "full",
	}
	if len(v.Nodes) == 1 {
		c.Role = "single node"
	}

	c.Complete, c.Current = completeness(time.Now(), m.Complete)
	c.State, c.Label, c.Detail = healthOf(m)
	if c.Unreachable {
		c.Seen = m.Seen
		// Never show an unreachable node as up to date, because it may have missed recent changes.
		c.Complete, c.Current = m.Complete.Truncate(time.Second), false
	} else {
		c.RTT = m.RTT.Round(max(m.RTT/4, time.Millisecond))
	}

	if m.Lag != nil {
		c.Lag = *m.Lag
	}
	if m.Alive || !m.Seen.IsZero() {
		c.Missing = int64(m.Missing)
	}
	if m.MissingBytes != nil {
		c.MissingBytes = *m.MissingBytes
	}

	for _, h := range m.Heads {
		c.Heads = append(c.Heads, web.Head{Database: h.Database, Size: h.Size, Checked: h.Checked.Truncate(time.Second)})
	}
	return c
}

// recent is the maximum age at which a node's data is shown as current. It is longer than a status
// normally takes to arrive.
const recent = 15 * time.Second

// completeness reports whether data that is complete through t is current. If not, it returns t.
func completeness(now, t time.Time) (time.Time, bool) {
	if !t.IsZero() && now.Sub(t) < recent {
		return time.Time{}, true
	}
	return t.Truncate(time.Second), false
}

// maxBlobWait is how long a node may lack a blob before the page warns.
const maxBlobWait = 15 * time.Minute

// healthOf returns the state of a member, a short label, and the reason.
func healthOf(m cluster.MemberView) (layout.State, string, string) {
	switch health := m.Health(); {
	case health == cluster.Unreachable:
		return layout.Bad, "does not answer", listener.PublicText(lastCause(m.Error))
	case health == cluster.NotReady:
		return layout.Bad, "not ready", listener.PublicText(m.Ready)
	case m.Roots == cluster.RootsDiffer:
		return layout.Bad, "differs", "its catalog differs from that of this node"
	case health == cluster.ReadOnly:
		return layout.Warn, "read-only", listener.PublicText(m.Writes)
	case m.Disk == "low":
		return layout.Warn, "disk low", ""
	case m.Unhealed != nil && *m.Unhealed > 0:
		return layout.Warn, "damaged", artifact.Count(*m.Unhealed, "blob") + " damaged and not repaired yet"
	case m.MissingFor != nil && *m.MissingFor > maxBlobWait:
		return layout.Warn, "behind", "it has waited for blobs for " + artifact.Count(int(m.MissingFor.Minutes()), "minute")
	case len(m.Problems) > 0:
		return layout.Warn, "has problems", m.Problems[0].Text
	}
	return layout.OK, "healthy", ""
}

// firstCommitTime is earlier than any real commit time. A timestamp before it belongs to an old
// change whose time was not recorded.
var firstCommitTime = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// lastCause returns the part of an error's text after the last colon, which omits the addresses.
func lastCause(s string) string {
	if i := strings.LastIndex(s, ": "); i >= 0 {
		return s[i+2:]
	}
	return s
}

// coarse truncates n to three significant digits.
func coarse(n uint64) uint64 {
	unit := uint64(1)
	for n/unit >= 1000 {
		unit *= 10
	}
	return n / unit * unit
}

func (s pageSource) Events() ([]web.Event, <-chan struct{}) { return s.n.activity.Events() }

func (s pageSource) Position() int64 {
	position, _ := s.n.replica.Catalog.Root()
	return position
}

func (s pageSource) Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return s.n.replica.Catalog.Changes(ctx, from)
}

// copies implements [pages.OverviewConfig.Copies].
func (s pageSource) copies(ctx context.Context, mvs []module.Version) ([]pages.Copies, error) {
	holders, err := s.n.cluster.Holders(s.n.store).Of(ctx, s.n.cluster.Observer.View(ctx), mvs)
	if err != nil {
		return nil, err
	}

	all := make([]pages.Copies, len(mvs))
	for i, mv := range mvs {
		for _, h := range holders[i] {
			all[i].Holders = append(all[i].Holders,
				pages.Holder{Node: h.Name, Zone: h.Zone, Holds: h.Holds, Known: h.Known, Cache: h.Cache})
		}
		if s.n.bucket != nil {
			holds := s.n.backup.isConfirmed(ctx, mv)
			all[i].Holders = append(all[i].Holders, pages.Holder{Node: "bucket", Holds: holds, Known: true})
		}

		position, err := s.n.replica.Catalog.SeqOf(ctx, mv)
		if err != nil {
			return nil, err
		}
		if at, err := s.n.replica.Catalog.TimeAt(ctx, position); err == nil && at.After(firstCommitTime) {
			all[i].Committed = at
		}
	}
	return all, nil
}
