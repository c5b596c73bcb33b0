package ledger

import (
	"net/netip"
	"slices"
)

// fairQueue is a node in a tree of queues that schedules refusals fairly. The tree branches by
// client, then by rule, module and version, and each level is served round-robin. A flood of
// refusals therefore does not hold up other clients, or other rules for the same client.
type fairQueue struct {
	name     string
	size     int          // the number of refusals queued in this subtree
	children []*fairQueue // the child queues, in round-robin order
	refusal  *Refusal     // set only in leaves
}

// queuePath returns the path from the root of the queue to the leaf for r.
func queuePath(r *Refusal) []string {
	network := r.Client
	// Group IPv6 clients by /64, because a single host can use every address in its /64.
	if a, err := netip.ParseAddr(r.Client); err == nil && a.Is6() {
		network = netip.PrefixFrom(a, 64).Masked().String()
	}
	return []string{network, r.Client, r.Rule, r.Module, r.Version + r.Event + r.Request}
}

// push stores r in the leaf at the given path. It returns false if that leaf already has a refusal.
func (l *fairQueue) push(path []string, r *Refusal) (added bool) {
	if len(path) > 0 {
		i := slices.IndexFunc(l.children, func(child *fairQueue) bool { return child.name == path[0] })
		if i < 0 {
			i = len(l.children)
			l.children = append(l.children, &fairQueue{name: path[0]})
		}
		added = l.children[i].push(path[1:], r)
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
func (l *fairQueue) pop() *Refusal {
	l.size--
	if l.refusal != nil {
		return l.refusal
	}

	first := l.children[0]
	r := first.pop()
	l.children = slices.Delete(l.children, 0, 1)
	if first.size > 0 {
		l.children = append(l.children, first)
	}
	return r
}

// dropOne discards one queued refusal to make room. At each level of the tree it descends into the
// longest child queue, or the last such queue in a tie. The receiver must not be empty.
func (l *fairQueue) dropOne() {
	l.size--
	if l.refusal != nil {
		return
	}

	longest := 0
	for i, child := range l.children {
		if child.size >= l.children[longest].size {
			longest = i
		}
	}

	l.children[longest].dropOne()
	if l.children[longest].size == 0 {
		l.children = slices.Delete(l.children, longest, longest+1)
	}
}
