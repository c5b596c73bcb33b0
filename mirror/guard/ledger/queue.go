package ledger

import (
	"net/netip"
	"slices"
)

// fairQueue is a node in a tree of queues that fairly orders the reports of refused requests. The
// tree branches by client, then by rule, module and version, and each level is served round-robin.
// A flood of refusals therefore does not hold up other clients, or other rules for the same client.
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
func (q *fairQueue) push(path []string, r *Refusal) (added bool) {
	if len(path) > 0 {
		i := slices.IndexFunc(q.children, func(child *fairQueue) bool { return child.name == path[0] })
		if i < 0 {
			i = len(q.children)
			q.children = append(q.children, &fairQueue{name: path[0]})
		}
		added = q.children[i].push(path[1:], r)
	} else if q.refusal == nil {
		q.refusal = r
		added = true
	}

	if added {
		q.size++
	}
	return added
}

// pop removes and returns the next refusal. The queue must not be empty.
func (q *fairQueue) pop() *Refusal {
	q.size--
	if q.refusal != nil {
		return q.refusal
	}

	first := q.children[0]
	r := first.pop()
	q.children = slices.Delete(q.children, 0, 1)
	if first.size > 0 {
		q.children = append(q.children, first)
	}
	return r
}

// dropOne discards one queued refusal to make room. At each level of the tree it descends into the
// longest child queue, or the last such queue in a tie. The receiver must not be empty.
func (q *fairQueue) dropOne() {
	q.size--
	if q.refusal != nil {
		return
	}

	longest := 0
	for i, child := range q.children {
		if child.size >= q.children[longest].size {
			longest = i
		}
	}

	q.children[longest].dropOne()
	if q.children[longest].size == 0 {
		q.children = slices.Delete(q.children, longest, longest+1)
	}
}
