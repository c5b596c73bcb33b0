package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web/usage"
)

// sources returns the state of the hosts that this node depends on. It contacts none of them.
func (u *usageService) sources(ctx context.Context) []usage.Source {
	n := u.n
	all := u.moduleSources(ctx)

	for _, f := range n.rules.feeds.Status() {
		fault := faultIf(f.Error != "", "not refreshed")
		s := usage.Source{Kind: "Advisory feed", Name: f.Source, Secret: true, Fault: fault, Checked: f.Checked}
		if f.Checked.IsZero() {
			s.State = problem.SourceUntested
		}
		all = append(all, s)
	}

	if n.backup != nil {
		var found problem.List
		n.backup.Problems(ctx, &found)
		all = append(all, usage.Source{
			Kind:   "Bucket",
			Name:   n.sources.buckets.Current.String(),
			Secret: true,
			Fault: cmp.Or(faultIf(found.Has(problem.BucketOwner), "not written"),
				faultIf(found.Has(problem.Bucket), "failing"), faultIf(found.Has(problem.BucketBehind), "behind")),
			Checked: u.backedUp(),
		})
	}
	return all
}

var sourceTitles = map[api.SourceKind]string{
	api.UpstreamSource: "Upstream",
	api.PrimarySource:  "Primary mirror",
	api.PrivateSource:  "Private source",
	api.OldProxySource: "Old proxy",
	api.DatabaseSource: "Checksum database",
}

// moduleSources returns the dashboard's rows for [Node.sourceStates].
func (u *usageService) moduleSources(ctx context.Context) (rows []usage.Source) {
	states := u.n.sourceStates(ctx)
	isList := slices.ContainsFunc(states, func(s sourceState) bool { return s.Entry > 1 })

	for _, s := range states {
		row := usage.Source{
			Kind:    sourceTitles[s.Kind],
			Name:    s.Name,
			Secret:  s.Kind != api.DatabaseSource,
			State:   s.State,
			Fault:   cmp.Or(faultIf(s.forked, "forked"), faultIf(s.State.IsFault(), string(s.State))),
			Checked: s.checked,
		}
		if isList && s.Entry > 0 {
			row.Kind += fmt.Sprint(" ", s.Entry)
		}
		rows = append(rows, row)
	}
	return rows
}

func faultIf(condition bool, fault string) string {
	if condition {
		return fault
	}
	return ""
}

// noteOutages tells the request counters which sources are down for the whole cluster.
func (u *usageService) noteOutages() {
	n := u.n
	if n.sources.router.Outage("") != nil {
		n.sources.upstreamDownAt.Store(time.Now().UnixNano())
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
		n.traffic.SetOutage(func(path string) bool { return isDown[n.privateModules.MatchOf(path)] })
	}
}
