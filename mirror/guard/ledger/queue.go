package ledger

import (
	"net/netip"
	"slices"
)

// lane is a node in a tree of queues that schedules refusals fairly. The tree branches by client,
// then by rule, module and version, and each level is served round-robin. A flood of refusals
// therefore does not hold up other clients, or other rules for the same client.
type lane struct {
	name    string
	size    int      // the number of refusals queued in this subtree
	lanes   []*lane  // the child queues, in round-robin order
	refusal *Refusal // set only in leaves
}

// laneNames returns the path from the root of the queue to the leaf for r.
func laneNames(r *Refusal) []string {
	network := r.Client
	// Group IPv6 clients by /64, because a single host can use all addresses in one.
	if a, err := netip.ParseAddr(r.Client); err == nil && a.Is6() {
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

// shed discards one queued refusal to make room. At each level of the tree it descends into the
// longest child queue, or the last such queue in a tie. The receiver must not be empty.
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
