package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"modmirror/mirror/base/units"
)

// ZoneView summarizes the members of one zone.
type ZoneView struct {
	Zone   string `json:"zone"` // empty for members that run without --zone
	Nodes  int    `json:"nodes"`
	Alive  int    `json:"alive"`
	Voters int    `json:"voters"`
	Leads  bool   `json:"leads"` // whether the leader is in this zone

	// Complete is the time up to which the zone has all committed artifacts. It is taken from the
	// most up-to-date reachable member, because that member can serve the zone's clients and the
	// other members pull from it.
	Complete time.Time `json:"complete,omitzero"` // zero if unknown
	// CompleteNode is the name of the member that Complete was taken from, or empty if unknown.
	CompleteNode string `json:"completeNode"`
	Lag          *int64 `json:"lag,omitempty"` // smallest lag of a reachable member; nil if unknown
	// Least is the earliest [MemberView.Complete] time in the zone, including unreachable members.
	// LeastNode is the name of that member.
	Least     time.Time `json:"leastComplete,omitzero"`
	LeastNode string    `json:"leastNode"`

	Lacks Bound     `json:"lacks"`         // number of blobs that no member of the zone stores
	WAN   []Traffic `json:"wan,omitempty"` // bytes received from other zones since the members started
}

// Bound gives a lower and an upper bound for a number of missing blobs. The exact number is not
// known, because nodes report how many blobs they lack, but not which ones.
type Bound struct {
	Least int64  `json:"least"`
	Most  *int64 `json:"most,omitempty"` // nil if unknown
}

// String returns the range in words.
func (b Bound) String() string {
	switch {
	case b.Most == nil && b.Least == 0:
		return "an unknown number of blobs"
	case b.Most == nil:
		return fmt.Sprintf("at least %s", units.Count(int(b.Least), "blob"))
	case b.Least == *b.Most:
		return units.Count(int(b.Least), "blob")
	case b.Least == 0:
		return fmt.Sprintf("at most %s", units.Count(int(*b.Most), "blob"))
	}
	return fmt.Sprintf("%d to %s", b.Least, units.Count(int(*b.Most), "blob"))
}

// UnderReplicated counts blobs with too few copies. For unreachable members, the last known status
// is used.
type UnderReplicated struct {
	Members Bound `json:"members"` // blobs that at least one member lacks
	Zones   Bound `json:"zones"`   // blobs that at least one entire zone lacks
}

// Traffic counts the bytes that one zone received from another, including TLS overhead. Bytes are
// counted only at the receiver, so summing over all members counts each byte once.
type Traffic struct {
	From    string `json:"from"`
	To      string `json:"to"`
	Raft    int64  `json:"raft"`    // bytes for log entries, snapshots and elections
	Control int64  `json:"control"` // bytes for small requests, proposals and tiles
	Blobs   int64  `json:"blobs"`   // bytes for blob transfers
}

// Values of [MemberView.Roots], which says whether a member and the observing node have the same
// Merkle root at the same seq.
const (
	RootsAgree  = "yes"
	RootsDiffer = "no"
)

// sumZones computes v.Zones, v.WAN and v.UnderReplicated from v.Nodes.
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

// sumWAN merges the entries that have the same source and destination zone, adding up their byte
// counts.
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

// maxBlobsPerChange is the most blobs that one catalog change can add: a zip, and a go.mod that is
// too large to be stored inline.
const maxBlobsPerChange = 2

// maxUnscannedBlobs returns an upper bound on the blobs that a member may be missing from catalog
// changes that it has not checked yet.
func (v *View) maxUnscannedBlobs(m MemberView) int64 {
	// A member that does not say how far it has scanned the catalog (m.Looked) is at least at
	// m.Blobs, the seq up to which it has every blob.
	looked := m.Blobs
	if m.Looked != nil {
		looked = *m.Looked
	}
	return maxBlobsPerChange * max(v.Committed-looked, 0)
}

// missingOnAny returns bounds on the number of blobs that at least one member lacks. They are exact
// if only one member lacks blobs, and all members have checked the whole catalog.
func (v *View) missingOnAny(members []MemberView) (b Bound) {
	var most, unscanned int64
	allReported := true
	for _, m := range members {
		if m.Seen.IsZero() {
			allReported = false
			continue
		}
		b.Least = max(b.Least, int64(m.Missing))
		most += int64(m.Missing)
		unscanned = max(unscanned, v.maxUnscannedBlobs(m))
	}

	if allReported {
		most += unscanned
		b.Most = &most
	}
	return b
}

// missingOnAll returns bounds on the number of blobs that all of the members lack. They are exact
// if there is a single member and it has checked the whole catalog, or if some member lacks
// nothing.
func (v *View) missingOnAll(members []MemberView) (b Bound) {
	for _, m := range members {
		if m.Seen.IsZero() {
			continue
		}
		if most := int64(m.Missing) + v.maxUnscannedBlobs(m); b.Most == nil || most < *b.Most {
			b.Most = &most
		}
		if len(members) == 1 {
			b.Least = int64(m.Missing)
		}
	}
	return b
}

// add merges in the bounds of another zone. A blob that both zones lack may be counted twice in
// Most.
func (b *Bound) add(o Bound) {
	b.Least = max(b.Least, o.Least)
	if b.Most == nil || o.Most == nil {
		b.Most = nil
		return
	}
	most := *b.Most + *o.Most
	b.Most = &most
}
