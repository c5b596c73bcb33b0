package website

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
func (u *Usage) sources(ctx context.Context) []usage.Source {
	c := u.config
	all := u.moduleSources(ctx)

	for _, f := range c.Feeds.Status() {
		fault := faultIf(f.Error != "", "not refreshed")
		s := usage.Source{Kind: "Advisory feed", Name: f.Source, Secret: true, Fault: fault, Checked: f.Checked}
		if f.Checked.IsZero() {
			s.State = problem.SourceUntested
		}
		all = append(all, s)
	}

	if c.Backup != nil {
		var found problem.List
		c.Backup.Problems(ctx, &found)
		all = append(all, usage.Source{
			Kind:   "Bucket",
			Name:   c.Backup.String(),
			Secret: true,
			Fault: cmp.Or(faultIf(found.Has(problem.BucketOwner), "not written"),
				faultIf(found.Has(problem.Bucket), "failing"), faultIf(found.Has(problem.BucketBehind), "behind")),
			Checked: u.backedUp(),
		})
	}
	return all
}

// SourceState is the state of one source of modules or checksums.
type SourceState struct {
	api.SourceState
	Checked time.Time // the last success, if the node records it
	Forked  bool      // whether a checksum database has forked
}

var sourceTitles = map[api.SourceKind]string{
	api.UpstreamSource: "Upstream",
	api.PrimarySource:  "Primary mirror",
	api.PrivateSource:  "Private source",
	api.OldProxySource: "Old proxy",
	api.DatabaseSource: "Checksum database",
}

// moduleSources returns the dashboard's rows for [Config.Sources].
func (u *Usage) moduleSources(ctx context.Context) (rows []usage.Source) {
	states := u.config.Sources(ctx)
	isList := slices.ContainsFunc(states, func(s SourceState) bool { return s.Entry > 1 })

	for _, s := range states {
		row := usage.Source{
			Kind:    sourceTitles[s.Kind],
			Name:    s.Name,
			Secret:  s.Kind != api.DatabaseSource,
			State:   s.State,
			Fault:   cmp.Or(faultIf(s.Forked, "forked"), faultIf(s.State.IsFault(), string(s.State))),
			Checked: s.Checked,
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
