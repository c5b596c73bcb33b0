package replicate

import (
	"fmt"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// nodeState is a node as the leader sees it.
type nodeState struct {
	catalog.Peer
	removed    bool // the node has been removed from the cluster
	responsive bool // the node is responding; always true for the leader itself
	unhealthy  bool // the node may not be healthy enough to vote; see Monitor.Fit
	// completeSeq is the sequence number of the catalog change up to which the node stores every
	// blob, or unknownSeq.
	completeSeq int64
}

// unknownSeq stands for a sequence number that is not known. It is less than every valid one.
const unknownSeq = -1

type nodeStates []nodeState

// find returns the state of the given node, or the zero value if the id is unknown.
func (s nodeStates) find(id string) (p nodeState) {
	if i := slices.IndexFunc(s, func(p nodeState) bool { return p.ID == id }); i >= 0 {
		p = s[i]
	}
	return p
}

// byZone returns the number of voters in each zone, and in total.
func (s nodeStates) byZone() (zones map[string]int, voters int) {
	zones = map[string]int{}
	for _, p := range s {
		if p.Voter {
			zones[p.Zone]++
			voters++
		}
	}
	return zones, voters
}

// quorum counts the current voters.
func (s nodeStates) quorum() Quorum {
	return s.countVoters(func(p nodeState) bool { return p.Voter })
}

// quorumWith counts the voters as they would be after promoting the given node.
func (s nodeStates) quorumWith(id string) Quorum {
	return s.countVoters(func(p nodeState) bool {
		if p.ID == id {
			return p.Member
		}
		return p.Voter
	})
}

// quorumWithout counts the voters as they would be after demoting or removing the given node.
func (s nodeStates) quorumWithout(id string) Quorum {
	return s.countVoters(func(p nodeState) bool { return p.Voter && p.ID != id })
}

func (s nodeStates) countVoters(isVoter func(nodeState) bool) Quorum {
	var q Quorum
	for _, p := range s {
		if !isVoter(p) {
			continue
		}

		q.Voters++
		if p.responsive {
			q.Alive++
		}
	}

	q.Needed = q.Voters/2 + 1
	return q
}

// Quorum holds the total number of voters, the number needed for a commit, and the number that are
// responding.
type Quorum struct{ Voters, Needed, Alive int }

// isAvailable reports whether enough voters are responding to commit entries.
func (q Quorum) isAvailable() bool { return q.Voters != 0 && q.Alive >= q.Needed }

// check returns a [QuorumError] for the described change unless enough voters are responding.
func (q Quorum) check(what string) error {
	if !q.isAvailable() {
		return &QuorumError{What: what, After: q}
	}
	return nil
}

// QuorumError reports that a membership change would leave too few responding voters for a quorum.
// It wraps [artifact.ErrUnavailable].
type QuorumError struct {
	What  string // description of the refused change
	After Quorum
}

func (e *QuorumError) Error() string {
	if e.After.Voters == 0 {
		return fmt.Sprintf("%s: it is the last voter, and a cluster needs one", e.What)
	}
	return fmt.Sprintf("%s: of the resulting %d voters %d must respond, but only %d do: bring a voter back or add one first",
		e.What, e.After.Voters, e.After.Needed, e.After.Alive)
}

func (e *QuorumError) Unwrap() error { return artifact.ErrUnavailable }

// IncompleteError reports that a membership change must wait until a node holds every blob.
// Otherwise the last copy of a blob could leave the cluster. It wraps [artifact.ErrUnavailable].
type IncompleteError struct {
	What  string // description of the refused change
	Node  string // the node that lacks blobs
	Known bool   // false if the node does not answer
	Holds int64  // seq up to which the node stores every blob
	Wants int64  // seq that the node must reach
}

func (e *IncompleteError) Error() string {
	if !e.Known {
		return fmt.Sprintf("%s: voter %s does not respond, so it is not known whether it holds every blob: bring it back first",
			e.What, e.Node)
	}
	return fmt.Sprintf("%s: node %s holds the blobs of only %d of %d changes: wait until it has caught up",
		e.What, e.Node, e.Holds, e.Wants)
}

func (e *IncompleteError) Unwrap() error { return artifact.ErrUnavailable }
