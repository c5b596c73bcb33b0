package ledger

import (
	"cmp"
	"context"
	"maps"
	"slices"
)

// summaryRows limits each list of a [Summary]. Public and private modules are limited separately, so
// that rows which a viewer may not see do not displace the others.
const summaryRows = 50

// Summary has the most important rows of a ledger, in no particular order.
type Summary struct {
	// Modules sums the downloads by module. Version is the version that was downloaded last.
	Modules []Row `json:"modules,omitempty"`
	// Clients sums the downloads by client. PublicClients counts only those of public modules.
	Clients       []Row `json:"clients,omitempty"`
	PublicClients []Row `json:"publicClients,omitempty"`
	Refusals      []Row `json:"refusals,omitempty"` // the newest ones
}

// Revision returns a number that changes whenever a row of the ledger does.
func (l *Ledger) Revision() (revision int64) {
	for _, part := range l.allLedgers() {
		for _, t := range part.tables() {
			t.mu.Lock()
			revision += t.revision
			t.mu.Unlock()
		}
	}
	return revision
}

// Summarize reads the whole ledger. The rows of each edge stay separate; see [Combine].
func (l *Ledger) Summarize(ctx context.Context, isPrivate func(modulePath string) bool) (Summary, error) {
	clients, publicClients := sums{}, sums{}
	modules, refusals := map[bool]sums{false: {}, true: {}}, map[bool]sums{false: {}, true: {}}
	privacy := map[string]bool{}

	_, err := l.visitRows(ctx, visitor{visit: func(r Row) {
		private, known := privacy[r.Module]
		if !known {
			private = isPrivate(r.Module)
			privacy[r.Module] = private
		}

		r.Instance = originOf(r)
		if r.Refused != "" {
			refusals[private].add(r)
			return
		}

		modules[private].addToModule(r)
		client := Row{Client: r.Client, Edge: r.Edge, Instance: r.Instance, Last: r.Last, Count: r.Count}
		clients.add(client)
		if !private {
			publicClients.add(client)
		}
	}})

	return Summary{
		Modules:       slices.Concat(modules[false].top(MostUsed), modules[true].top(MostUsed)),
		Clients:       clients.top(MostUsed),
		PublicClients: publicClients.top(MostUsed),
		Refusals:      slices.Concat(refusals[false].top(Newest), refusals[true].top(Newest)),
	}, err
}

// MostUsed orders rows by descending count.
func MostUsed(a, b Row) int {
	if a.Count != b.Count {
		return cmp.Compare(b.Count, a.Count)
	}
	return compareRows(a, b)
}

// Newest orders rows by their last request, newest first.
func Newest(a, b Row) int { return cmp.Or(b.Last.Compare(a.Last), MostUsed(a, b)) }

// Combine sums and sorts the rows of the same list in the summaries of several nodes. Several nodes
// may have the same downloads of an edge or a former member, so only the highest count is used.
func Combine(rows []Row, order func(a, b Row) int) []Row {
	total, seen := sums{}, map[sumKey]bool{}
	for _, r := range slices.SortedFunc(slices.Values(rows), MostUsed) {
		mayBeCopy := r.Edge != "" || r.Instance != ""
		if mayBeCopy && seen[keyOf(r)] {
			r.Count = 0
		}
		seen[keyOf(r)] = true

		r.Edge, r.Instance = "", ""
		total.add(r)
	}
	return slices.SortedFunc(maps.Values(total), order)
}

// SumByModule sums the downloads in one node's rows by module and edge, for [Combine].
func SumByModule(rows []Row) []Row {
	total := sums{}
	for _, r := range rows {
		total.addToModule(r)
	}
	return slices.Collect(maps.Values(total))
}

// sums adds up the rows that differ only in their version.
type sums map[sumKey]Row

type sumKey struct{ client, module, refused, edge, instance string }

func keyOf(r Row) sumKey { return sumKey{r.Client, r.Module, r.Refused, r.Edge, r.Instance} }

// originOf returns the instance of a node's row. The processes of an edge are summed.
func originOf(r Row) string {
	if r.Edge != "" {
		return ""
	}
	return r.Instance
}

func (s sums) add(r Row) {
	newer, older := r, s[keyOf(r)]
	if older.Last.After(newer.Last) {
		newer, older = older, newer
	}
	newer.Count += older.Count
	s[keyOf(r)] = newer
}

func (s sums) addToModule(r Row) {
	s.add(Row{Module: r.Module, Version: r.Version, Edge: r.Edge, Instance: originOf(r), Last: r.Last, Count: r.Count})
}

func (s sums) top(order func(a, b Row) int) []Row {
	rows := slices.SortedFunc(maps.Values(s), order)
	return slices.Clone(rows[:min(len(rows), summaryRows)])
}
