package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// ZoneView sums up the members of one zone.
type ZoneView struct {
	Zone   string `json:"zone"` // "": the members that run without --zone
	Nodes  int    `json:"nodes"`
	Alive  int    `json:"alive"`
	Voters int    `json:"voters"`
	Leads  bool   `json:"leads"` // one of them is the leader

	// A zone is as complete as its most complete reachable member. That member serves the zone's
	// clients, and the other members pull from it.
	Complete     time.Time `json:"complete,omitzero"`      // it has all artifacts committed until then; zero: not known
	CompleteNode string    `json:"completeNode"`           // name of that member; "": not known
	Lag          *int64    `json:"lag,omitempty"`          // smallest lag of a reachable member; nil: not known
	Least        time.Time `json:"leastComplete,omitzero"` // Complete of the worst member, reachable or not
	LeastNode    string    `json:"leastNode"`

	Lacks Bound     `json:"lacks"`         // blobs that no member of the zone holds
	WAN   []Traffic `json:"wan,omitempty"` // bytes that its members received from other zones since their boots
}

// Bound is a range for a number of blobs. Nodes report how many blobs they lack, but not which.
type Bound struct {
	Least int64  `json:"least"`
	Most  *int64 `json:"most,omitempty"` // nil: not known
}

// String returns the range in words.
func (b Bound) String() string {
	switch {
	case b.Most == nil && b.Least == 0:
		return "an unknown number of blobs"
	case b.Most == nil:
		return fmt.Sprintf("at least %s", artifact.Count(int(b.Least), "blob"))
	case b.Least == *b.Most:
		return artifact.Count(int(b.Least), "blob")
	case b.Least == 0:
		return fmt.Sprintf("at most %s", artifact.Count(int(*b.Most), "blob"))
	}
	return fmt.Sprintf("%d to %s", b.Least, artifact.Count(int(*b.Most), "blob"))
}

// UnderReplicated counts blobs with too few copies. Unreachable members count with their last
// status.
type UnderReplicated struct {
	Members Bound `json:"members"` // missing on at least one member
	Zones   Bound `json:"zones"`   // missing on all members of at least one zone
}

// Traffic counts the bytes that one zone received from another, including TLS overhead. Only the
// receiver counts, so the sum over all members has each byte once.
type Traffic struct {
	From    string `json:"from"`
	To      string `json:"to"`
	Raft    int64  `json:"raft"`    // the log, snapshots, elections
	Control int64  `json:"control"` // requests, proposals, tiles
	Blobs   int64  `json:"blobs"`   // bulk transfers
}

// Values of [MemberView.Roots]: whether a member and the observing node have equal roots at one
// seq.
const (
	RootsAgree  = "yes"
	RootsDiffer = "no"
)

func (v *View) sumZones() {
	zones := map[string][]MemberView{}
	for _, m := range v.Nodes {
		zones[m.Zone] = append(zones[m.Zone], m)
	}

	v.UnderReplicated = &UnderReplicated{Members: v.missingOnAny(v.Nodes), Zones: Bound{Most: new(int64)}}
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		z := zoneOf(name, zones[name])
		z.Lacks = v.missingOnAll(zones[name])
		v.UnderReplicated.Zones.add(z.Lacks)
		v.Zones = append(v.Zones, z)
		v.WAN = append(v.WAN, z.WAN...)
	}
}

func zoneOf(name string, members []MemberView) ZoneView {
	z := ZoneView{Zone: name, Nodes: len(members)}
	var wan []Traffic
	for i, m := range members {
		z.Leads = z.Leads || m.Leader
		if m.Voter {
			z.Voters++
		}
		if m.Alive {
			z.Alive++
			if m.Lag != nil && (z.Lag == nil || *m.Lag < *z.Lag) {
				z.Lag = m.Lag
			}
			if m.Complete.After(z.Complete) {
				z.Complete, z.CompleteNode = m.Complete, m.Name
			}
		}
		if i == 0 || m.Complete.Before(z.Least) {
			z.Least, z.LeastNode = m.Complete, m.Name
		}
		wan = append(wan, m.WAN...)
	}

	z.WAN = sumWAN(wan)
	return z
}

// sumWAN adds up the traffic between the same two zones.
func sumWAN(all []Traffic) (out []Traffic) {
	for _, w := range all {
		i := slices.IndexFunc(out, func(o Traffic) bool { return o.From == w.From && o.To == w.To })
		if i < 0 {
			out = append(out, w)
			continue
		}
		out[i].Raft += w.Raft
		out[i].Control += w.Control
		out[i].Blobs += w.Blobs
	}

	slices.SortFunc(out, func(a, b Traffic) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return out
}

// blobsOfLeaf is how many blobs one leaf names at most: a zip, and a go.mod too large for the
// catalog.
const blobsOfLeaf = 2

// unscanned returns the most blobs that m can lack in the leaves that it has not scanned yet.
func (v *View) unscanned(m MemberView) int64 {
	looked := m.Blobs // older releases have scanned at least this far
	if m.Looked != nil {
		looked = *m.Looked
	}
	return blobsOfLeaf * max(v.Committed-looked, 0)
}

// missingOnAny bounds the number of blobs that at least one member lacks. The bound is exact if
// only one member lacks blobs, and all members have scanned all leaves.
func (v *View) missingOnAny(members []MemberView) (b Bound) {
	var most, unscanned int64
	for _, m := range members {
		if m.Seen.IsZero() {
			return Bound{Least: b.Least}
		}
		b.Least = max(b.Least, int64(m.Missing))
		most += int64(m.Missing)
		unscanned = max(unscanned, v.unscanned(m))
	}

	most += unscanned
	b.Most = &most
	return b
}

// missingOnAll bounds the number of blobs that all members lack. The bound is exact for a single
// member that has scanned all leaves, or if one member lacks none.
func (v *View) missingOnAll(members []MemberView) (b Bound) {
	for _, m := range members {
		if m.Seen.IsZero() {
			continue
		}
		if most := int64(m.Missing) + v.unscanned(m); b.Most == nil || most < *b.Most {
			b.Most = &most
		}
		if len(members) == 1 {
			b.Least = int64(m.Missing)
		}
	}
	return b
}

// add adds the range of another zone. A blob that both zones lack may count twice in Most.
func (b *Bound) add(o Bound) {
	b.Least = max(b.Least, o.Least)
	if b.Most == nil || o.Most == nil {
		b.Most = nil
		return
	}
	most := *b.Most + *o.Most
	b.Most = &most
}
