package ledger

import (
	"maps"
	"math"
	"slices"
)

// maxAnswer limits the total JSON size of the rows in an Answer, in bytes. That is enough for about
// 60,000 rows.
const maxAnswer = 12 << 20

// size estimates the size of the row in JSON. r.Refused, the name of the rule that refused the
// request, is counted twice to allow for the escaping of < and >.
func (r Row) size() int {
	const overhead = 130 // field names, timestamps and the count
	text := len(r.Edge) + len(r.Client) + len(r.Module) + len(r.Version)
	if r.Edge != "" { // the instance of a node's row never reaches a client
		text += 3 * len(r.Instance)
	}
	return overhead + text + 2*len(r.Refused)
}

// truncation fits rows into maxAnswer bytes, in two passes: add gets all rows, and after plan, keep
// selects among them. The mirror itself and each edge get an equal share, so that one edge cannot
// crowd out the rest. Within a share, each version gets its newest row, and long lists are cut.
type truncation struct {
	total int
	lists map[listKey]*listBudget
}

type listKey struct{ edge, module, version, refused string }

func listOf(r Row) listKey { return listKey{r.Edge, r.Module, r.Version, r.Refused} }

type listBudget struct {
	newest  Row
	size    int  // of all rows
	room    int  // the bytes left for other rows than the newest
	omitted bool // whether there is no room even for the newest row
}

func newTruncation() *truncation { return &truncation{lists: map[listKey]*listBudget{}} }

func (t *truncation) add(r Row) {
	list := t.lists[listOf(r)]
	if list == nil {
		list = &listBudget{newest: r}
		t.lists[listOf(r)] = list
	} else if r.Last.After(list.newest.Last) {
		list.newest = r
	}

	list.size += r.size()
	t.total += r.size()
}

// plan divides the space among the lists, and returns the warning for the user.
func (t *truncation) plan() (warning string) {
	warning = "too many rows match, so long lists of clients are cut; modmirror who MODULE@VERSION shows more"
	sizes, byEdge := map[string]int{}, map[string][]*listBudget{}
	for key, list := range t.lists {
		sizes[key.edge] += list.size
		byEdge[key.edge] = append(byEdge[key.edge], list)
	}

	perEdge := fairShare(slices.Collect(maps.Values(sizes)), maxAnswer)
	for _, lists := range byEdge {
		left := perEdge
		var rests []int
		for _, list := range lists {
			left -= list.newest.size()
			list.omitted = left < 0
			rests = append(rests, list.size-list.newest.size())
		}
		if left < 0 {
			warning = "too many versions match, and some are left out"
		}

		room := fairShare(rests, max(left, 0))
		for _, list := range lists {
			list.room = room
		}
	}
	return warning
}

func (t *truncation) keep(r Row) bool {
	list := t.lists[listOf(r)]
	if list == nil || list.omitted { // nil if the version was first requested between the passes
		return false
	}
	if r.Client == list.newest.Client && r.Instance == list.newest.Instance {
		return true
	}

	list.room -= r.size()
	return list.room >= 0
}

// fairShare returns the highest limit for each size with which their sum fits into the budget.
func fairShare(sizes []int, budget int) int {
	slices.Sort(sizes)
	for i, size := range sizes {
		if share := budget / (len(sizes) - i); size > share {
			return share
		}
		budget -= size
	}
	return math.MaxInt
}

// truncate drops rows until the answer fits in maxAnswer bytes.
func (a Answer) truncate() Answer {
	t := newTruncation()
	for _, r := range a.Rows {
		t.add(r)
	}

	if t.total > maxAnswer {
		a.Warnings = append(a.Warnings, t.plan())
		a.Rows = slices.DeleteFunc(a.Rows, func(r Row) bool { return !t.keep(r) })
	}
	return a
}
