package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/web/usage"
	"modmirror/sumdb"
)

// sources returns the state of the hosts that this node depends on. It contacts none of them.
func (u *usageService) sources(ctx context.Context) []usage.Source {
	n := u.n
	all := u.moduleSources()

	for _, db := range n.storage.databases {
		// The readiness check reports a damaged catalog.
		if st, err := db.Status(ctx); err == nil && !st.Offline {
			all = append(all, usage.Source{
				Kind:    "Checksum database",
				Name:    st.Name,
				Fault:   cmp.Or(faultIf(st.Forked, "forked"), faultIf(u.isUnreachable(st), "unreachable")),
				Checked: st.Checked,
			})
		}
	}

	for _, f := range n.ledger.Feeds.Status() {
		fault := faultIf(f.Error != "", "not refreshed")
		all = append(all, usage.Source{Kind: "Advisory feed", Name: f.Source, Secret: true, Fault: fault, Checked: f.Checked})
	}

	if n.backup != nil {
		var found problem.List
		n.backup.problems(ctx, &found)
		all = append(all, usage.Source{
			Kind:   "Bucket",
			Name:   n.sources.bucket.String(),
			Secret: true,
			Fault: cmp.Or(faultIf(found.Has(problem.BucketOwner), "not written"),
				faultIf(found.Has(problem.Bucket), "failing"), faultIf(found.Has(problem.BucketBehind), "behind")),
			Checked: u.backedUp(),
		})
	}
	return all
}

// moduleSources returns the upstreams and the sources of private modules, or the centre of an edge.
func (u *usageService) moduleSources() (all []usage.Source) {
	n := u.n
	if n.edge != nil {
		st := n.edge.link.Status()
		fault := cmp.Or(faultIf(st.Revoked, "denies access"), faultIf(st.Error != "", "failing"))
		return []usage.Source{{Kind: "Primary mirror", Name: st.Centre, Secret: true, Fault: fault, Checked: st.Contact}}
	}
	if n.sources.upstream == nil {
		return nil
	}

	proxies := n.sources.upstream.Proxies()
	for i, p := range proxies {
		fault := cmp.Or(faultIf(p.Refuses, "denies access"), faultIf(p.Down, "unreachable"))
		s := usage.Source{Kind: "Upstream", Name: p.Name, Secret: true, Fault: fault}
		if len(proxies) > 1 {
			s.Kind = fmt.Sprint("Upstream ", i+1)
		}
		all = append(all, s)
	}

	isDown, refusing := n.sources.router.Private(), n.modules.sources.Refusing()
	for _, match := range slices.Sorted(maps.Keys(isDown)) {
		fault := cmp.Or(faultIf(n.sources.router.Blocked(match) != nil, "blocked"),
			faultIf(isDown[match], "unreachable"), faultIf(slices.Contains(refusing, match), "denies access"))
		all = append(all, usage.Source{Kind: "Private source", Name: match, Secret: true, Fault: fault})
	}
	return all
}

func faultIf(condition bool, fault string) string {
	if condition {
		return fault
	}
	return ""
}

// checkDatabases reports an unreachable checksum database, unless the upstream is down too.
func (u *usageService) checkDatabases(ctx context.Context, l *problem.List) {
	if u.n.edge != nil || u.n.sources.router.Outage("") != nil {
		return
	}

	for _, db := range u.n.storage.databases {
		if st, err := db.Status(ctx); err == nil && u.isUnreachable(st) {
			l.Add(problem.SumDB, "the checksum database "+st.Name+" is unreachable, so new versions cannot be verified",
				"modmirror status has the last errors")
		}
	}
}

// isUnreachable reports whether every usable source of a checksum database is failing. Nothing probes
// these sources. So failures count only while they are recent, or while the upstream is down too.
func (u *usageService) isUnreachable(st sumdb.Status) bool {
	const recent = 30 * time.Second
	upstreamIsDown := u.n.sources.router.Outage("") != nil
	upstreamBack := time.Unix(0, u.upstreamDownAt.Load())

	fails := func(s sumdb.SourceStatus) bool {
		lasted := min(s.LastAt.Sub(s.FailingSince), s.LastAt.Sub(upstreamBack))
		isConfirmed := lasted >= retry.ConfirmAfter && time.Since(s.LastAt) < recent
		return !s.FailingSince.IsZero() && (upstreamIsDown || isConfirmed)
	}
	works := func(s sumdb.SourceStatus) bool { return s.Usable && !fails(s) }
	return slices.ContainsFunc(st.Sources, fails) && !slices.ContainsFunc(st.Sources, works)
}

// noteOutages tells the request counters which sources are down for the whole cluster.
func (u *usageService) noteOutages() {
	n := u.n
	if n.sources.router.Outage("") != nil {
		u.upstreamDownAt.Store(time.Now().UnixNano())
	}

	isDown := map[string]bool{}
	for _, match := range append([]string{""}, n.privateModules.Served()...) {
		if n.hasOutage(match) {
			isDown[match] = true
		}
	}

	if len(isDown) == 0 {
		n.traffic.SetOutage(nil)
	} else {
		n.traffic.SetOutage(func(path string) bool { return isDown[n.entryOf(path)] })
	}
}
