package trace

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Kind says what a request waits for. Logs, commands and spans show these names, so they are released.
type Kind string

// The kinds of steps.
const (
	Balancer Kind = "balancer" // a load balancer, before this node began to serve the request
	Queue    Kind = "queue"    // a free slot, or memory
	SumDB    Kind = "sumdb"    // a checksum database
	Upstream Kind = "upstream" // a module proxy
	Git      Kind = "git"      // a git host, or a git process
	Verify   Kind = "verify"   // the check of a download
	Store    Kind = "store"    // this node's disk
	Copy     Kind = "copy"     // the copies of a new blob on other nodes
	Commit   Kind = "commit"   // the Raft log
	Node     Kind = "node"     // another node, or the primary mirror
	Pull     Kind = "pull"     // a stored blob from another node, the bucket or the primary mirror
	Retry    Kind = "retry"    // the pause before another attempt
	Client   Kind = "client"   // the transfer to or from the client
	Other    Kind = "other"    // the time outside all other steps
)

// Step is a period in which a request waited for one thing. Nodes exchange it as JSON.
type Step struct {
	Kind Kind          `json:"kind"`
	Took time.Duration `json:"took"`
	// Node names the node for which the request waited, or on which the step ran. It is empty for a
	// step of the request's own node.
	Node string `json:"node,omitempty"`
	// Joined is the id of the request that started the work, if that was another request.
	Joined string `json:"joined,omitempty"`

	// Call identifies a request to another node, which has it as [Origin.Parent]. Offset is the age of
	// that request when the step began.
	Call   string        `json:"call,omitempty"`
	Offset time.Duration `json:"offset,omitempty"`
	// CallTrace is the W3C trace id under which a joined call was made.
	CallTrace string `json:"-"`
}

// Explain replaces a wait for another node with that node's steps during the wait. Time that these do
// not cover remains a wait for the node. Only durations count, so the nodes' clocks may differ.
func (s Step) Explain(remote []Step) (steps []Step) {
	skip := s.Offset
	for _, r := range remote {
		skipped := min(skip, r.Took)
		skip -= skipped

		if r.Took = min(r.Took-skipped, s.Took); r.Took > 0 {
			r.Node, r.Joined = cmp.Or(r.Node, s.Node), cmp.Or(r.Joined, s.Joined)
			r.Offset += skipped
			steps = append(steps, r)
			s.Took, s.Offset = s.Took-r.Took, s.Offset+r.Took
		}
	}

	if s.Took > 0 || len(steps) == 0 {
		steps = append(steps, s)
	}
	return steps
}

// Name returns a text such as "sumdb", "sumdb@n2" or "node n2".
func (s Step) Name() string {
	switch {
	case s.Node == "" || s.Kind == Balancer:
		return string(s.Kind)
	case s.Kind == Node:
		return "node " + s.Node
	}
	return string(s.Kind) + "@" + s.Node
}

// Totals adds up the steps of each kind and node, and returns the longest first.
func Totals(steps []Step) (totals []Step) {
	for _, s := range steps {
		i := slices.IndexFunc(totals, func(t Step) bool { return t.Kind == s.Kind && t.Node == s.Node })
		if i < 0 {
			i, totals = len(totals), append(totals, Step{Kind: s.Kind, Node: s.Node})
		}
		totals[i].Took += s.Took
		totals[i].Joined = cmp.Or(totals[i].Joined, s.Joined)
	}

	slices.SortStableFunc(totals, func(a, b Step) int { return cmp.Compare(b.Took, a.Took) })
	return totals
}

// Describe returns the result of [Totals] as a text such as "node n2 25.1s, pull 300ms". It omits
// steps that round to zero, except the first.
func Describe(totals []Step) string {
	var parts []string
	for i, s := range totals {
		if took := s.Took.Round(100 * time.Millisecond); took > 0 || i == 0 {
			parts = append(parts, s.Name()+" "+took.String())
		}
	}
	return strings.Join(parts, ", ")
}
