package replicate

import (
	"fmt"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/replicate/catalog"
)

// nodeState is a node as the leader sees it.
type nodeState struct {
	catalog.Peer
	removed     bool // the node has been removed from the cluster
	responsive  bool // the node is responding; always true for the leader itself
	cannotWrite bool // see Health.CannotWrite
	unhealthy   bool // the node may not be healthy enough to vote; see Health.FitToLead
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

func (s nodeStates) countVoters(isVoter func(nodeState) bool) (q Quorum) {
	for _, p := range s {
		if isVoter(p) {
			q.Add(Health{Responding: p.responsive, CannotWrite: p.cannotWrite})
		}
	}
	return q
}

// Quorum counts the voters by their [Health].
//
// Just after a start, a quorum can be neither available nor lost, because some voters have not been
// polled. Code that relies on a quorum requires [Quorum.IsAvailable]. Code that gives up or fails a
// request requires [Quorum.IsLost].
type Quorum struct {
	Voters, Alive, Unknown int
	ReadOnly               int // voters that are alive, but cannot write

	// The remaining fields only describe a cluster to the operator. They decide nothing, so that a
	// member with a broken link can be removed.
	Unlinked        int  // writers that must be left out for the rest to reach each other
	OthersMayCommit bool // the counting node cannot commit, but the cause may be its own links
	Leaderless      bool // the counting node knows no leader
}

// Add counts one voter.
func (q *Quorum) Add(h Health) {
	q.Voters++
	switch {
	case h.Responding:
		q.Alive++
		if h.CannotWrite {
			q.ReadOnly++
		}
	case h.Unknown:
		q.Unknown++
	}
}

// Needed returns the number of voters that make a majority.
func (q Quorum) Needed() int { return q.Voters/2 + 1 }

// Writers returns the number of voters that respond and can write.
func (q Quorum) Writers() int { return q.Alive - q.ReadOnly }

// LacksWriters reports whether enough voters respond, but too few can write.
func (q Quorum) LacksWriters() bool { return q.IsAvailable() && q.Spare()+q.Unknown < 0 }

// Allows reports whether a membership change may turn q into after. If too few voters can write
// already, the change may be part of the repair, so they only have to respond. A repair never takes
// a writer away.
func (q Quorum) Allows(after Quorum) bool {
	return after.Spare() >= 0 || q.Spare() < 0 && after.IsAvailable() && after.Writers() >= q.Writers()
}

// Spare returns how many more voters can fail before commits stop. It is negative if too few
// can write.
func (q Quorum) Spare() int { return q.Writers() - q.Needed() }

// IsAvailable reports whether enough voters are known to respond.
func (q Quorum) IsAvailable() bool { return q.Alive >= q.Needed() }

// IsLost reports whether too few voters respond, even if all unknown voters do.
func (q Quorum) IsLost() bool { return q.Alive+q.Unknown < q.Needed() }

func (q Quorum) String() string {
	s := fmt.Sprintf("%s, %d alive", units.Count(q.Voters, "voter"), q.Alive)
	if q.ReadOnly > 0 {
		s += fmt.Sprintf(", %d cannot write", q.ReadOnly)
	}
	if q.Unlinked > 0 {
		s += ", not all reach each other"
	}
	s += fmt.Sprintf("; the quorum is %d", q.Needed())

	spare := q.Spare()
	switch {
	case q.Voters == 0:
		return "no voters"
	case q.OthersMayCommit:
		return s + ": this node cannot commit, and no more may fail"
	case q.LacksWriters():
		return s + ": too few can write, nothing new is committed"
	case spare < 0:
		return s + ": NO QUORUM, this node cannot commit"
	case spare <= q.Unlinked:
		return s + ": no more may fail"
	case q.Leaderless:
		return s + ": there is no leader"
	default:
		return s + fmt.Sprintf(": %d more may fail", spare-q.Unlinked)
	}
}

// check returns a [QuorumError] for the described change unless q allows it.
func (q Quorum) check(what string, after Quorum) error {
	if !q.Allows(after) {
		return &QuorumError{What: what, After: after}
	}
	return nil
}

// QuorumError reports that a membership change would leave too few working voters for a quorum.
// It wraps [artifact.ErrUnavailable].
type QuorumError struct {
	What  string // description of the refused change
	After Quorum
}

func (e *QuorumError) Error() string {
	if e.After.Voters == 0 {
		return fmt.Sprintf("%s: it is the last voter, and a cluster needs one", e.What)
	}
	if e.After.LacksWriters() {
		return fmt.Sprintf("%s: of the resulting %d voters %d must be able to write, but only %d can: "+
			"repair the others first; see modmirror cluster status", e.What, e.After.Voters, e.After.Needed(), e.After.Writers())
	}
	return fmt.Sprintf("%s: of the resulting %d voters %d must respond, but only %d do: bring a voter back or add one first",
		e.What, e.After.Voters, e.After.Needed(), e.After.Alive)
}

func (e *QuorumError) Unwrap() error { return artifact.ErrUnavailable }

// IncompleteError reports that a membership change must wait until a node holds every blob.
// Otherwise the last copy of a blob could leave the cluster. It wraps [artifact.ErrUnavailable].
type IncompleteError struct {
	What  string // description of the refused change
	Node  string // the node that lacks blobs
	Known bool   // false if the node does not answer
	Has   int64  // seq up to which the node stores every blob
	Wants int64  // seq that the node must reach
}

func (e *IncompleteError) Error() string {
	if !e.Known {
		return fmt.Sprintf("%s: voter %s does not respond, so it is not known whether it holds every blob: bring it back first",
			e.What, e.Node)
	}
	return fmt.Sprintf("%s: node %s holds the blobs of only %d of %d changes: wait until it has caught up",
		e.What, e.Node, e.Has, e.Wants)
}

func (e *IncompleteError) Unwrap() error { return artifact.ErrUnavailable }
