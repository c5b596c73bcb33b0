package history

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Sightings are the other histories that a node has seen. A peer or bucket that stops responding
// withdraws none of them. Methods replace the fields, and never write to the memory behind them.
type Sightings struct {
	Peers  []Sighting `json:"peers,omitempty"` // sorted by cluster id
	Bucket *Sighting  `json:"inBucket,omitempty"`
}

// Sighting is another history, as it was last seen.
type Sighting struct {
	State
	Nodes  []Node `json:"nodes,omitempty"` // the machines that ran it, sorted by address
	Prefix Prefix `json:"prefix,omitzero"` // zero unless it was seen in the bucket
	// Overruled counts the earlier decisions against this cluster id that do not apply, because the
	// history has appeared again: as a new clone, or because the operator has chosen it too.
	Overruled int `json:"overruled,omitempty"`
}

// Node is a machine of a history.
type Node struct {
	Name    string `json:"name"`
	Address string `json:"address"`
}

// Backup describes the continuous backup of another history.
type Backup struct {
	Address string    `json:"address"`          // the value of --bucket
	Newest  string    `json:"newest,omitempty"` // the address to which the backup has moved, if any
	Moment  time.Time `json:"moment,omitzero"`  // of its last change

	Versions   int  `json:"versions,omitempty"`   // the number of its versions that this cluster lacks
	Unreadable bool `json:"unreadable,omitempty"` // its catalog is damaged or missing
}

// Prefix holds the facts about a history in the bucket.
type Prefix struct {
	Backup
	Emptied   bool `json:"emptied,omitempty"`   // it has disappeared from the bucket
	Running   bool `json:"running,omitempty"`   // its cluster has refused to hand over the prefix
	Displaced bool `json:"displaced,omitempty"` // it has taken the prefix from this cluster
	SameRules bool `json:"sameRules,omitempty"` // this cluster has applied all its changes of rules

	// Missing holds the hashes of this cluster's tokens that it lacks, although they are older than
	// its last change. Older releases left no other trace of a revocation.
	Missing []string `json:"missing,omitempty"`
}

// These limits bound the sightings of a node. Further histories and machines are ignored.
const (
	maxHistories = 16
	maxNodes     = 64
)

// newSighting returns the sighting of other by a node with the state self.
func newSighting(self, other State) Sighting {
	s := Sighting{State: other}
	if other.Cluster == self.Cluster || other.rejections(self.Cluster) > 0 {
		s.Overruled = self.rejections(other.Cluster)
	}
	return s
}

// addPeer adds a history that was seen on a peer. If it is known, the newer state is kept.
func (all *Sightings) addPeer(s Sighting) {
	byCluster := func(known Sighting, id string) int { return strings.Compare(known.Cluster, id) }
	i, isKnown := slices.BinarySearchFunc(all.Peers, s.Cluster, byCluster)
	all.Peers = slices.Clone(all.Peers)
	if !isKnown {
		if len(all.Peers) < maxHistories {
			all.Peers = slices.Insert(all.Peers, i, s)
		}
		return
	}

	// A member of release 0.13.0 passes a state on without its key.
	s.Key = cmp.Or(s.Key, all.Peers[i].Key)

	// A new index alone is no change, so that a busy cluster causes no writes here.
	known, sameIndex := &all.Peers[i], s.State
	sameIndex.Index = known.Index
	if s.Index >= known.Index && !reflect.DeepEqual(sameIndex, known.State) {
		known.State = s.State
	}
	known.Overruled = max(known.Overruled, s.Overruled)

	for _, n := range s.Nodes {
		j := slices.IndexFunc(known.Nodes, func(k Node) bool { return k.Address == n.Address })
		known.Nodes = slices.Clone(known.Nodes)
		if j >= 0 {
			known.Nodes[j].Name = cmp.Or(n.Name, known.Nodes[j].Name)
		} else if len(known.Nodes) < maxNodes {
			known.Nodes = append(known.Nodes, n)
		}
	}
	slices.SortFunc(known.Nodes, func(a, b Node) int { return strings.Compare(a.Address, b.Address) })
}

// undecided returns the sightings on which the operator of self has not decided.
func (all Sightings) undecided(self State) Sightings {
	isDecided := func(s Sighting) bool { return s.isRejectedBy(self) }
	all.Peers = slices.DeleteFunc(slices.Clone(all.Peers), isDecided)
	if all.Bucket != nil && isDecided(*all.Bucket) {
		all.Bucket = nil
	}
	return all
}

// HasPeer reports whether the given cluster has been seen on a peer.
func (all Sightings) HasPeer(cluster string) bool {
	return slices.ContainsFunc(all.Peers, func(s Sighting) bool { return s.Cluster == cluster })
}

// Addresses returns the addresses of all machines in the sightings.
func (all Sightings) Addresses() (addresses []string) {
	for _, s := range all.Peers {
		for _, n := range s.Nodes {
			addresses = append(addresses, n.Address)
		}
	}
	return addresses
}

// IsZero reports whether there is no sighting.
func (all Sightings) IsZero() bool { return len(all.Peers) == 0 && all.Bucket == nil }

// Digest returns a text that differs for different sightings.
func (all Sightings) Digest() string { return digestOf(all) }

// histories returns one sighting for each history, beginning with the one in the bucket.
func (all Sightings) histories() []Sighting {
	if all.Bucket == nil {
		return all.Peers
	}

	merged := []Sighting{*all.Bucket}
	for _, s := range all.Peers {
		older, newer := all.Bucket.State, s.State
		if newer.Index < older.Index {
			older, newer = newer, older
		}
		// A clone has the id of its original, but other changes.
		if s.Cluster != all.Bucket.Cluster || Lacks(newer, older).Rules.Count() > 0 {
			merged = append(merged, s)
			continue
		}

		merged[0].State, merged[0].Nodes = newer, s.Nodes
		merged[0].Prefix.SameRules = all.Bucket.Prefix.SameRules && s.Index < all.Bucket.Index
	}
	return merged
}

func (s Sighting) isRejectedBy(self State) bool { return self.rejections(s.Cluster) > s.Overruled }

func (s Sighting) isInBucket() bool { return s.Prefix.Address != "" }

// cameFirst reports whether s is a history in the bucket from whose past self started: by a
// restore, a recovery or a rollback. A later history may be a test, so its rules are not adopted.
func (s Sighting) cameFirst(self State) bool {
	return s.isInBucket() && !s.Prefix.Displaced && s.IsRelated(self) && !s.DescendsFrom(self)
}

// Changes returns the changes that s has and self lacks.
func (s Sighting) Changes(self State) Changes {
	if s.cameFirst(self) {
		return s.changesSince(self)
	}
	return s.changesFrom(self, s.State)
}

// changesSince is like [Sighting.Changes], for a state that is known to be from the past of s. A
// missing token then counts as revoked.
func (s Sighting) changesSince(past State) Changes {
	return s.changesFrom(past, s.afterHaving(s.Prefix.Missing))
}

func (s Sighting) changesFrom(self, theirs State) Changes {
	c := Lacks(self, theirs)
	if s.Prefix.SameRules { // the differences are later changes of self, such as a removal that was undone
		return Changes{Uploads: c.Uploads}
	}
	return c
}
