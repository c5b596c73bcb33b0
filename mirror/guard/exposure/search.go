package exposure

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/policy"
)

// exposure has the downloads of one module that one advisory affects.
type exposure struct {
	advisory *advisory.Advisory
	path     string
	rows     map[module.Version][]ledger.Row
}

// without returns a copy of x that lacks the versions for which omit is true.
func (x exposure) without(omit func(module.Version) bool) exposure {
	x.rows = maps.Clone(x.rows)
	maps.DeleteFunc(x.rows, func(mv module.Version, _ []ledger.Row) bool { return omit(mv) })
	return x
}

type searchResult struct {
	exposures  []exposure // malware first
	incomplete bool       // rows of a ledger may be missing
}

// search joins the ledgers with those advisories that the rule reports and wanted accepts.
func (w *Watcher) search(ctx context.Context, rule policy.AdvisoryRule,
	wanted func(*advisory.Advisory) bool) (searchResult, error) {
	matches := map[module.Version][]*advisory.Advisory{}
	answer, err := w.config.Downloads(ctx, func(mv module.Version, names []module.Version) bool {
		for _, name := range names {
			for _, a := range w.config.Feeds.Match(rule.Source(), name.Path, name.Version) {
				if rule.Covers(name.Path) && rule.Reports(a) && wanted(a) {
					matches[mv] = append(matches[mv], a)
				}
			}
		}
		return len(matches[mv]) > 0
	})

	rows := map[module.Version][]ledger.Row{}
	for _, row := range answer.Rows {
		mv := module.Version{Path: row.Module, Version: row.Version}
		rows[mv] = append(rows[mv], row)
	}

	// A match counts even without rows, which a large result can leave out.
	grouped := map[[2]string]exposure{}
	for mv, advisories := range matches {
		for _, a := range advisories {
			key := [2]string{a.ID, mv.Path}
			if grouped[key].rows == nil {
				grouped[key] = exposure{advisory: a, path: mv.Path, rows: map[module.Version][]ledger.Row{}}
			}
			grouped[key].rows[mv] = rows[mv]
		}
	}

	exposures := slices.SortedFunc(maps.Values(grouped), compareUrgency)
	return searchResult{exposures: exposures, incomplete: len(answer.Warnings) > 0}, err
}

// compareUrgency puts malware first. Of two entries for one vulnerability, only the first is
// reported, so the one with more versions comes next.
func compareUrgency(a, b exposure) int {
	switch {
	case a.advisory.Malicious == b.advisory.Malicious:
		return cmp.Or(len(b.rows)-len(a.rows), strings.Compare(a.advisory.ID+a.path, b.advisory.ID+b.path))
	case a.advisory.Malicious:
		return -1
	}
	return 1
}
