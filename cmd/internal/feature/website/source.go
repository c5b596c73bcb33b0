package website

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/pages"
	"modmirror/mirror/web/usage"
	"modmirror/replicate/cluster"
	"modmirror/sumdb/own"
)

// Source supplies the state of the cluster to the web pages, as a [web.Source]. Every client
// can read the pages, so the results must not contain node addresses.
type Source struct {
	config  *Config
	monitor *usage.Monitor
}

// Cluster implements [web.Source].
func (s Source) Cluster(ctx context.Context) web.Cluster {
	view := s.config.Cluster.Observer.View(ctx)
	view.Found = withoutPrivateSources(view.Found)
	q := view.Quorum()
	c := web.Cluster{
		Self:     view.NameOf(view.From),
		Voters:   q.Voters,
		Alive:    q.Alive,
		ReadOnly: q.ReadOnly,
		Unlinked: q.Unlinked,
		Offline:  s.config.Settings.Offline,

		OthersMayCommit: q.OthersMayCommit && !view.DiskFailed,
		PassThrough:     s.config.HasUpstream && s.config.Settings.Cluster.OnLoss == config.LossPassThrough,
	}
	if view.Leader != "" {
		c.Leader = view.NameOf(view.Leader)
	}
	if st, err := s.config.Replica.Status(ctx); err == nil {
		c.Versions = st.Manifests
	} else {
		c.NotReady = api.PublicState(err.Error())
	}

	c.Problems = view.Found.Public()
	s.monitor.Refresh(ctx)
	c.Edges = edgeRows(s.config.Edges.Known(ctx))
	// The error is ignored here, because the readiness check reports a damaged catalog.
	if st, _ := s.config.OwnSumDB.Monitor.Status(ctx); st != nil {
		for _, name := range st.Names {
			addOwnName(&c, name)
		}
	}

	for _, m := range view.Nodes {
		if m.ID == view.From {
			c.NotReady = cmp.Or(c.NotReady, api.PublicState(m.Ready))
			c.WriteError = api.PublicState(m.Writes)
		}
	}
	c.Zones = groupByZone(view)
	return c
}

// withoutPrivateSources replaces the problems that name a source of private modules by one that does
// not. The dashboard lists these sources for the viewers who may see them.
func withoutPrivateSources(found problem.List) (shown problem.List) {
	merged := problem.Problem{
		Kind:   problem.PrivateSource,
		Cause:  "a source of private modules is unreachable or rejecting",
		Remedy: "modmirror status names it",
	}
	for _, p := range found {
		if p.Kind == merged.Kind {
			merged.Nodes = append(merged.Nodes, p.Nodes...)
		} else {
			shown = append(shown, p)
		}
	}

	if found.Has(merged.Kind) {
		shown = append(shown, merged)
	}
	return shown
}

// groupByZone returns the zones of the cluster with their nodes, both sorted by name.
func groupByZone(view cluster.View) []web.Zone {
	now := time.Now()
	completeThrough := make(map[string]time.Time)
	for _, zone := range view.Zones {
		completeThrough[zone.Zone] = zone.Complete
	}

	var zones []web.Zone
	for _, member := range view.Nodes {
		i := slices.IndexFunc(zones, func(z web.Zone) bool { return z.Name == member.Zone })
		if i < 0 {
			i = len(zones)
			zone := web.Zone{Name: member.Zone}
			zone.Complete, zone.Current = completeness(now, completeThrough[member.Zone])
			zones = append(zones, zone)
		}
		zones[i].Nodes = append(zones[i].Nodes, nodeCard(view, member))
	}

	slices.SortFunc(zones, func(a, b web.Zone) int { return cmp.Compare(a.Name, b.Name) })
	for _, zone := range zones {
		slices.SortFunc(zone.Nodes, func(a, b web.Node) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
		})
	}
	return zones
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
func nodeCard(v cluster.View, member cluster.MemberView) web.Node {
	const unknown = -1
	card := web.Node{
		ID:          member.ID,
		Name:        member.Name,
		Version:     member.Version,
		Role:        member.Suffrage(),
		Self:        member.ID == v.From,
		Unreachable: !member.Alive,
		Lag:         unknown,
		Missing:     unknown,
		Scrubbed:    member.Scrubbed,
		Free:        truncateDigits(member.Free),
		Total:       truncateDigits(member.Total),
		Low:         member.Disk == "low" || member.Disk == "full",
	}
	if len(v.Nodes) == 1 {
		card.Role = "single node"
	}

	card.Complete, card.Current = completeness(time.Now(), member.Complete)
	card.State, card.Label, card.Detail = healthOf(v.Found, member)
	if card.Unreachable {
		card.Seen = member.Seen
		// Never show an unreachable node as up to date, because it may have missed recent changes.
		card.Complete = member.Complete.Truncate(time.Second)
		card.Current = false
	} else {
		card.RTT = member.RTT.Round(max(member.RTT/4, time.Millisecond))
		if member.RTT > 0 {
			card.RTT = max(card.RTT, time.Millisecond)
		}
	}

	if member.Lag != nil {
		card.Lag = *member.Lag
	}
	if member.Alive || !member.Seen.IsZero() {
		card.Missing = int64(member.Missing)
	}
	if member.MissingBytes != nil {
		card.MissingBytes = *member.MissingBytes
	}
	return card
}

// completeness decides how to show a node or zone that has all changes up to time t. If t is
// recent, the page just says that it is current. Otherwise the page shows t, in whole seconds.
func completeness(now, t time.Time) (through time.Time, current bool) {
	if cluster.IsCurrent(now, t) {
		return time.Time{}, true
	}
	return t.Truncate(time.Second), false
}

// healthOf renders the most severe problem of a member as a state, a short label and the reason.
func healthOf(found problem.List, m cluster.MemberView) (state layout.State, label, reason string) {
	found = slices.DeleteFunc(found.OfNodes(), func(p problem.Problem) bool {
		stopsWrites := m.Alive && p.Kind == m.ReadOnlyFor
		return !stopsWrites && !slices.Contains(p.Nodes, m.ID)
	})
	if len(found) == 0 {
		return layout.OK, "healthy", ""
	}

	worst := slices.MaxFunc(found, func(a, b problem.Problem) int { return cmp.Compare(a.Kind.Severity(), b.Kind.Severity()) })
	if len(worst.Nodes) <= 1 { // the list of problems is enough for one that nodes share
		reason = worst.Public().String()
	}
	if !m.Alive {
		worst.Kind = problem.Unreachable
	}

	state = layout.Warn
	if worst.Kind.Severity() == problem.Critical && worst.Kind != problem.Quorum { // without one, it still serves
		state = layout.Bad
	}
	return state, cluster.StateName(worst.Kind), reason
}

// firstCommitTime is earlier than any real commit time. A timestamp before it belongs to an old
// change whose time was not recorded.
var firstCommitTime = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// truncateDigits truncates n to three significant digits.
func truncateDigits(n uint64) uint64 {
	unit := uint64(1)
	for n/unit >= 1000 {
		unit *= 10
	}
	return n / unit * unit
}

// Events implements [web.Source].
func (s Source) Events() ([]web.Event, <-chan struct{}) { return s.config.Activity.Events() }

// Position implements [web.Source].
func (s Source) Position() int64 {
	position, _ := s.config.Replica.Catalog.Root()
	return position
}

// Changes implements [web.Source].
func (s Source) Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return s.config.Replica.Catalog.Changes(ctx, from)
}

// Copies returns, for each version, where it is stored and when it was committed.
func (s Source) Copies(ctx context.Context, mvs []module.Version) ([]pages.Copies, error) {
	holders, err := s.config.Cluster.Holders(s.config.Store).Of(ctx, s.config.Cluster.Observer.View(ctx), mvs)
	if err != nil {
		return nil, err
	}

	all := make([]pages.Copies, len(mvs))
	for i, mv := range mvs {
		for _, h := range holders[i] {
			all[i].Holders = append(all[i].Holders,
				pages.Holder{Node: h.Name, Zone: h.Zone, Holds: h.Holds, Known: h.Known, Cache: h.Cache})
		}
		if s.config.Backup != nil {
			holds := s.config.Backup.IsConfirmed(ctx, mv)
			all[i].Holders = append(all[i].Holders, pages.Holder{Node: "bucket", Holds: holds, Known: true})
		}

		position, err := s.config.Replica.Catalog.SeqOf(ctx, mv)
		if err != nil {
			return nil, err
		}
		if at, err := s.config.Replica.Catalog.TimeAt(ctx, position); err == nil && at.After(firstCommitTime) {
			all[i].Committed = at
		}
	}
	return all, nil
}

// edgeRows converts a list of edges to table rows for the health page.
func edgeRows(list []api.Edge) (all []web.Edge) {
	states := map[string]layout.State{
		api.EdgeBehind:  layout.Warn,
		api.EdgeSilent:  layout.Warn,
		api.EdgeStopped: layout.Note,
		api.EdgeUnused:  layout.Note,
	}

	for _, e := range list {
		row := web.Edge{
			Name:     e.Name,
			State:    states[e.State],
			Label:    e.State,
			Running:  e.Running,
			Lag:      e.LagText(),
			HitRate:  e.HitRate(),
			Versions: strings.Join(e.Versions, ", "),
		}
		if e.Outdated > 0 {
			row.State = layout.Warn
			row.Label = e.State + ", needs an upgrade"
		}
		all = append(all, row)
	}
	return all
}
