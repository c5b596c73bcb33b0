package history

import (
	"maps"
	"slices"
)

// Facts are all that a node knows of the histories of its mirror.
type Facts struct {
	Self State
	Seen Sightings

	// OwnedBucket is the address to which this process has seen its cluster write the backup. Such a
	// cluster is neither a clone nor an old image of the one in the bucket.
	OwnedBucket string
	// MayBeClone means that the node has yet to learn that its cluster is no clone of a running one.
	// Until then, it must write nothing to the bucket.
	MayBeClone bool
	// Refused means that the node's own cluster has refused or removed it since it last had a quorum.
	Refused bool
	// Draining means that the node was removed while in service, and may still be in a load balancer.
	Draining bool

	NoBucket bool   // this node runs without --bucket
	Address  string // of this node
	Others   []Node // the other members of this cluster
	// Occupants holds the addresses of other histories at which nodes of this cluster respond, each
	// with the ResetFrom of its [PeerSeen].
	Occupants map[string]string
	// Wiped holds the cluster ids of the histories that this process has forgotten, by address. Other
	// members forget them a moment later, and would otherwise bring them back.
	Wiped map[string]string
}

// An Event is an observation of a node. Those of the bucket are in bucket.go.
type Event interface{ apply(*Facts) }

// Next returns the facts after an event. It never writes to the memory behind f.
func Next(f Facts, e Event) Facts {
	e.apply(&f)

	f.Seen = f.Seen.undecided(f.Self)
	f.MayBeClone = f.MayBeClone && f.OwnedBucket == ""

	// A machine that has rejoined may start another history later.
	addresses := f.Seen.Addresses()
	f.Occupants = maps.Clone(f.Occupants)
	maps.DeleteFunc(f.Occupants, func(address, _ string) bool { return !slices.Contains(addresses, address) })
	return f
}

// Started is the start of a process, with the facts that the previous one has saved.
type Started struct {
	Seen    Sightings
	Refused bool
}

func (e Started) apply(f *Facts) { *f = Facts{Seen: e.Seen, Refused: e.Refused} }

// Applied is a new state of this node's catalog. It also carries the operator's decisions.
type Applied struct{ State }

func (e Applied) apply(f *Facts) {
	e.NoQuorum, e.IsTest = f.Self.NoQuorum, f.Self.IsTest
	f.Self = e.State
	f.forgetWiped() // only here is Self known to be current
}

// Polled describes this node's place in its own cluster.
type Polled struct {
	NoQuorum, Refused, Draining bool
	IsTest, NoBucket            bool
	Address                     string
	Others                      []Node
}

func (e Polled) apply(f *Facts) {
	f.Self.NoQuorum, f.Self.IsTest, f.NoBucket, f.Others = e.NoQuorum, e.IsTest, e.NoBucket, e.Others
	// A node with a quorum can only have been refused by a copy of its cluster.
	f.Refused = e.NoQuorum && (f.Refused || e.Refused)
	f.Draining, f.Address = e.Draining, e.Address
}

// PeerSeen is the response from an address at which a node of another cluster has been met.
type PeerSeen struct {
	Node
	ResetFrom    string // the cluster that its data directory has left by a reset, if any
	Ours, Theirs State
}

func (e PeerSeen) apply(f *Facts) {
	occupants := map[string]string{}
	maps.Copy(occupants, f.Occupants)
	f.Occupants = occupants
	if e.Theirs.Cluster == e.Ours.Cluster {
		occupants[e.Address] = e.ResetFrom
		return
	}
	delete(occupants, e.Address)
	f.Wiped = maps.Clone(f.Wiped)
	delete(f.Wiped, e.Address)

	// A test node matters only if it was seen before it was declared one.
	if e.Theirs.Cluster == "" || e.Theirs.IsTest && !f.Seen.HasPeer(e.Theirs.Cluster) {
		return
	}

	s := newSighting(e.Ours, e.Theirs)
	s.Nodes = []Node{e.Node}
	f.Seen.addPeer(s)
}

// MemberHeard carries the facts of another member of this cluster.
type MemberHeard struct {
	Seen                 Sightings
	OwnedBucket          string
	FromLeader, ToLeader bool
}

func (e MemberHeard) apply(f *Facts) {
	for _, s := range e.Seen.Peers {
		f.Seen.addPeer(s)
	}
	if e.FromLeader && e.OwnedBucket != "" {
		f.OwnedBucket = e.OwnedBucket
	}

	// Only the leader reads the bucket regularly. If it has no sighting, it may just be unable to
	// read the bucket, unless it has seen the cluster write there.
	knowsBetter := e.FromLeader && (e.Seen.Bucket != nil || e.OwnedBucket != "")
	if e.ToLeader {
		knowsBetter = f.Seen.Bucket == nil && f.OwnedBucket == ""
	}
	if knowsBetter {
		f.Seen.Bucket = e.Seen.Bucket
	}
}
