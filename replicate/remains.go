package replicate

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Remains describes the data on a node that has survived the loss of its cluster's quorum. It helps
// an operator choose which node to recover from: the one with the highest Term, and then the
// highest Index.
type Remains struct {
	Node    catalog.Peer   `json:"node"`
	Cluster string         `json:"cluster"`
	Term    uint64         `json:"term"`    // term of the last entry
	Index   uint64         `json:"index"`   // index of the last entry
	Applied uint64         `json:"applied"` // index of the last entry applied to the catalog
	Seq     int64          `json:"seq"`     // number of leaves in the catalog's Merkle tree
	Root    tlog.Hash      `json:"root"`    // root hash of the catalog's Merkle tree
	Members []catalog.Peer `json:"members"` // the latest Raft members, including this node
	Known   []catalog.Peer `json:"known"`   // registered nodes that are not Raft members

	// Tail lists the publications that are in the log but not yet applied. It is unknown whether
	// they were committed.
	Tail []artifact.Manifest `json:"tail"`

	// Recovered is when the cluster was last recovered. It is zero if it never was, or if its
	// membership has changed since.
	Recovered time.Time `json:"recovered,omitzero"`
}

// Remains summarizes the node's catalog and the log entries that have not been applied to it yet.
func (v *Survivor) Remains() (r Remains, err error) {
	var conf raft.Configuration
	err = v.catalog.View(func(s catalog.Tx) (err error) {
		p, err := s.Point()
		if err != nil {
			return err
		}
		r.Cluster = p.Cluster
		r.Applied = p.Index
		r.Index = p.Index
		r.Term = p.Term
		r.Seq = p.Seq
		r.Root = p.Root
		conf, _ = s.Members()
		r.Recovered, err = s.RecoveredAt()
		return err
	})
	if err != nil {
		return r, err
	}

	err = eachEntryAfter(v.store, r.Applied, func(l *raft.Log) error {
		r.Index = l.Index
		r.Term = l.Term
		if l.Type == raft.LogConfiguration {
			conf = raft.DecodeConfiguration(l.Data)
		}
		if l.Type != raft.LogCommand {
			return nil
		}

		cmds, err := catalog.ParseEntry(l.Data)
		for _, c := range cmds {
			if p, ok := catalog.PublicationOf(c); ok {
				r.Tail = append(r.Tail, p.Manifest)
			}
		}
		return err
	})
	if err != nil {
		return r, err
	}

	err = v.catalog.View(func(s catalog.Tx) error { return r.setNodes(s, v.id.Node, conf) })
	return r, err
}

// setNodes sets r.Node, r.Members and r.Known by combining the Raft configuration with the
// catalog's node table. self is this node's id.
func (r *Remains) setNodes(s catalog.Tx, self string, conf raft.Configuration) error {
	rows, err := s.Peers()
	if err != nil {
		return err
	}
	byID := map[string]catalog.Peer{}
	for _, p := range rows {
		byID[p.ID] = p
	}

	for _, m := range conf.Servers {
		p := byID[string(m.ID)]
		delete(byID, string(m.ID))
		p.ID = string(m.ID)
		p.Member = true
		p.Voter = m.Suffrage == raft.Voter
		p.Name = cmp.Or(p.Name, defaultName(p.ID))
		p.Address = cmp.Or(p.Address, string(m.Address))

		r.Members = append(r.Members, p)
		if p.ID == self {
			r.Node = p
		}
	}
	slices.SortFunc(r.Members, func(a, b catalog.Peer) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})

	for _, p := range rows {
		if _, isNonmember := byID[p.ID]; isNonmember {
			r.Known = append(r.Known, p)
		}
	}
	return nil
}

// Others returns all members except the node being recovered.
func (r Remains) Others() []catalog.Peer {
	return slices.DeleteFunc(slices.Clone(r.Members), func(p catalog.Peer) bool { return p.ID == r.Node.ID })
}
