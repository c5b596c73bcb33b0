package ledger

import (
	"net/netip"
	"slices"
)

// lane is a queue of refusals that is divided by client, then by rule, module and version. The lanes
// of each level take turns. So a flood delays neither the refusals of another client, nor those of
// the same client under another rule.
type lane struct {
	name    string
	size    int      // refusals in and below this lane
	lanes   []*lane  // the first is served next
	refusal *Refusal // set only at the last level
}

// laneNames returns the name of the lane of r at each level.
func laneNames(r *Refusal) []string {
	network := r.Client
	if a, err := netip.ParseAddr(r.Client); err == nil && a.Is6() { // one host can have a whole /64
		network = netip.PrefixFrom(a, 64).Masked().String()
	}
	return []string{network, r.Client, r.Rule, r.Module, r.Version + r.Event + r.Request}
}

// push adds r, and reports whether it is new.
func (l *lane) push(names []string, r *Refusal) (added bool) {
	if len(names) > 0 {
		i := slices.IndexFunc(l.lanes, func(below *lane) bool { return below.name == names[0] })
		if i < 0 {
			i = len(l.lanes)
			l.lanes = append(l.lanes, &lane{name: names[0]})
		}
		added = l.lanes[i].push(names[1:], r)
	} else if l.refusal == nil {
		l.refusal = r
		added = true
	}

	if added {
		l.size++
	}
	return added
}

// pop removes the next refusal. l must not be empty.
func (l *lane) pop() *Refusal {
	l.size--
	if l.refusal != nil {
		return l.refusal
	}

	first := l.lanes[0]
	r := first.pop()
	l.lanes = slices.Delete(l.lanes, 0, 1)
	if first.size > 0 {
		l.lanes = append(l.lanes, first)
	}
	return r
}

// shed drops one refusal. At each level it picks the longest lane, or the last one in a tie. l must
// not be empty.
func (l *lane) shed() {
	l.size--
	if l.refusal != nil {
		return
	}

	longest := 0
	for i, below := range l.lanes {
		if below.size >= l.lanes[longest].size {
			longest = i
		}
	}

	l.lanes[longest].shed()
	if l.lanes[longest].size == 0 {
		l.lanes = slices.Delete(l.lanes, longest, longest+1)
	}
}
