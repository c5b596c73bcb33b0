package replicate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// This file decides which nodes should be voters. The leader calls [nextChange] periodically, and
// the first of these rules that applies wins:
//
//   - A node that was removed leaves the configuration.
//   - If there are too few voters, a nonvoter that holds every blob is promoted, from the zone
//     with the fewest voters.
//   - If one zone has at least two more voters than another, the leader promotes a node in the
//     smaller zone and then demotes one in the larger. This is called a move, and the promoted node
//     is its target. For example, zones with 3 and 0 voters go to 3 and 1, and then to 2 and 1. The
//     cluster temporarily has one voter too many, but never too few.
//
// A move starts only if all voters respond and the target has been eligible for Config.steady, so a
// flapping zone causes no moves. If a voter stops responding between the two steps, that voter is
// the one to be demoted, after Config.steady. Keeping it as an extra voter would lower the fault
// tolerance. A leader never demotes itself.
//
// The catalog row "rebalance" holds the target's id. It is written before the promotion and removed
// after the demotion. This lets a new leader distinguish an unfinished move from a promotion by an
// operator:
//
//	if the leader dies after   the next leader
//	writing the row            promotes the node, or removes the row if the node cannot vote now
//	the promotion              demotes a voter of the largest zone, as soon as that is safe
//	the demotion               removes the row

// voteChange is one step towards the desired set of voters.
type voteChange struct {
	act  act
	node string
	// steady delays the change until [nextChange] has kept choosing it for the duration
	// Config.steady.
	steady bool
}

type act int

const (
	stay    act = iota // do nothing
	drop               // take a removed node out of the configuration
	promote            // make a nonvoter a voter
	demote             // make a voter a nonvoter, to balance the zones
	// move records which node will be promoted to balance the zones. With an empty node id, it
	// marks the balancing as finished.
	move
)

// clusterView is the input of nextChange.
type clusterView struct {
	nodes  nodeStates
	self   string
	wanted int // how many voters there should be
	// goal is the seq up to which a node must store every blob in order to be promoted. If it is
	// -1, no node is promoted or demoted.
	goal       int64
	changeSeq  int64  // the catalog's seq just after the last configuration change
	rebalance  bool   // whether the feature level allows rebalancing voters between zones
	moveTarget string // id of the node being promoted to rebalance the zones, or ""
}

// nodeState is a node as the leader sees it.
type nodeState struct {
	catalog.Peer
	gone    bool // the node has been removed from the cluster
	answers bool // the node is responding; always true for the leader itself
	unfit   bool // the node may not be healthy enough to vote; see Monitor.Fit
	// holds is the seq up to which the node stores every blob, or -1 if that is unknown.
	holds int64
}

type nodeStates []nodeState

func nextChange(v clusterView) voteChange {
	for _, p := range v.nodes {
		if p.gone && p.Member && p.ID != v.self {
			// The catalog lists the node as removed, but it is still in raft's configuration.
			return voteChange{act: drop, node: p.ID}
		}
	}
	if v.goal < 0 {
		return voteChange{}
	}

	zones, voters := v.nodes.byZone()
	if v.moveTarget != "" {
		return v.continueMove(zones, voters)
	}

	p, ok := v.nextVoter(v.nodes, zones)
	if !ok {
		return voteChange{}
	}
	if voters < v.wanted && v.caughtUp() && v.hasQuorumWith(p) {
		return voteChange{act: promote, node: p.ID}
	}

	q := v.nodes.quorum("", false)
	mayMove := v.rebalance && voters == v.wanted && q.Alive == q.Voters
	if mayMove && !p.unfit && isUnderrepresented(p.Zone, zones) {
		return voteChange{act: move, node: p.ID, steady: true}
	}
	return voteChange{}
}

// hasQuorumWith reports whether a quorum of the voters would be responsive if p were promoted.
func (v clusterView) hasQuorumWith(p nodeState) bool {
	return v.nodes.quorum(p.ID, true).check("") == nil
}

// isUnderrepresented reports whether zone has at least two voters fewer than the largest zone.
func isUnderrepresented(zone string, zones map[string]int) bool {
	return largestZone(zones)-zones[zone] >= 2
}

// continueMove returns the next step of the zone rebalancing that is in progress.
func (v clusterView) continueMove(zones map[string]int, voters int) voteChange {
	if !v.caughtUp() {
		return voteChange{}
	}

	endMove := voteChange{act: move}
	i := slices.IndexFunc(v.nodes, func(p nodeState) bool { return p.ID == v.moveTarget })
	switch {
	case i < 0:
		// The node to be promoted no longer exists. It was removed, or the cluster has since been
		// restored from a backup.
		return endMove
	case !v.nodes[i].Voter:
		p, ok := v.nextVoter(v.nodes[i:i+1], zones)
		stillUseful := ok && voters == v.wanted && isUnderrepresented(p.Zone, zones)
		if stillUseful && v.hasQuorumWith(p) {
			return voteChange{act: promote, node: p.ID}
		}
		return endMove
	case voters <= v.wanted:
		return endMove
	}

	// The node in the smaller zone has been promoted, so there is now one voter too many.
	from, ok := v.surplus(zones)
	var silent []string // the other voters that do not answer
	for _, p := range v.nodes {
		if p.Voter && p.ID != from.ID && !p.answers {
			silent = append(silent, p.ID)
		}
	}

	switch {
	case len(silent) == 0 && ok:
		return voteChange{act: demote, node: from.ID}
	case len(silent) == 0:
		return endMove
	case len(silent) == 1 && from.answers:
		return voteChange{act: demote, node: silent[0], steady: true}
	}
	return voteChange{}
}

// caughtUp reports whether all responding voters hold every blob that was committed before the last
// configuration change.
func (v clusterView) caughtUp() bool {
	lags := func(p nodeState) bool { return p.Voter && p.holds >= 0 && p.holds < v.changeSeq }
	return !slices.ContainsFunc(v.nodes, lags)
}

// nextVoter returns the best nonvoter to promote, among those that hold every blob. It prefers the
// zone with the fewest voters, then healthy nodes, then the lowest id.
func (v clusterView) nextVoter(nodes nodeStates, zones map[string]int) (nodeState, bool) {
	var able nodeStates
	for _, p := range nodes {
		nonvoter := p.Member && !p.Voter
		mayVote := p.Role == catalog.RoleVoter && !p.Held
		ready := p.answers && p.holds >= v.goal
		if nonvoter && mayVote && ready {
			able = append(able, p)
		}
	}
	if len(able) == 0 {
		return nodeState{}, false
	}

	return slices.MinFunc(able, func(a, b nodeState) int {
		return cmp.Or(zones[a.Zone]-zones[b.Zone], toInt(a.unfit)-toInt(b.unfit), cmp.Compare(a.ID, b.ID))
	}), true
}

// surplus returns the voter to demote, from the zone with the most voters. It prefers unresponsive
// and unhealthy voters, and never picks the leader or the node that was just promoted.
func (v clusterView) surplus(zones map[string]int) (nodeState, bool) {
	var able nodeStates
	for _, p := range v.nodes {
		keepsVote := p.ID == v.self || p.ID == v.moveTarget
		if p.Voter && !keepsVote && zones[p.Zone] > 1 {
			able = append(able, p)
		}
	}
	if len(able) == 0 {
		return nodeState{}, false
	}

	return slices.MinFunc(able, func(a, b nodeState) int {
		return cmp.Or(zones[b.Zone]-zones[a.Zone], cmp.Compare(a.Zone, b.Zone),
			toInt(a.answers)-toInt(b.answers), toInt(b.unfit)-toInt(a.unfit), cmp.Compare(b.ID, a.ID))
	}), true
}

func toInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// find returns the state of the given node, or the zero value if the id is unknown.
func (s nodeStates) find(id string) (p nodeState) {
	if i := slices.IndexFunc(s, func(p nodeState) bool { return p.ID == id }); i >= 0 {
		p = s[i]
	}
	return p
}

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

func largestZone(zones map[string]int) int {
	return slices.Max(append(slices.Collect(maps.Values(zones)), 0))
}

// quorum counts the voters as they would be after promoting (voter is true) or demoting the given
// node. With an empty id it counts the current voters.
func (s nodeStates) quorum(id string, voter bool) (q Quorum) {
	for _, p := range s {
		votes := p.Voter
		if p.ID == id {
			votes = voter && p.Member
		}
		if !votes {
			continue
		}

		q.Voters++
		if p.answers {
			q.Alive++
		}
	}

	q.Needed = q.Voters/2 + 1
	return q
}

// Quorum holds the total number of voters, the number needed for a commit, and the number that are
// responding.
type Quorum struct{ Voters, Needed, Alive int }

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
	return fmt.Sprintf("%s: of the resulting %d voters %d must answer, but only %d do: bring a voter back or add one first",
		e.What, e.After.Voters, e.After.Needed, e.After.Alive)
}

func (e *QuorumError) Unwrap() error { return artifact.ErrUnavailable }

func (q Quorum) check(what string) error {
	if q.Voters == 0 || q.Alive < q.Needed {
		return &QuorumError{what, q}
	}
	return nil
}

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
		return fmt.Sprintf("%s: voter %s does not answer, so it is not known whether it holds every blob: bring it back first",
			e.What, e.Node)
	}
	return fmt.Sprintf("%s: node %s holds the blobs of only %d of %d changes: wait until it has caught up",
		e.What, e.Node, e.Holds, e.Wants)
}

func (e *IncompleteError) Unwrap() error { return artifact.ErrUnavailable }
