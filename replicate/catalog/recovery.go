package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
)

// A recovery or a restore gives a catalog a new cluster ID. It drops the old members, and keeps
// all committed data. Package replicate explains why the ID changes.

// wasPrefix begins the rows of bucket cfg that list the clusters from which this one was
// recovered:
//
//	was/<cluster>  byte 1, uvarint index, uvarint seconds since 1970
const wasPrefix = "was/"

// formerCluster describes a cluster from which this one was recovered. It is stored under a key
// starting with wasPrefix.
type formerCluster struct {
	cluster string
	index   uint64 // log index of the recovery
	at      time.Time
}

func (w formerCluster) encode() []byte {
	return binary.AppendUvarint(binary.AppendUvarint([]byte{rowFormat}, w.index), uint64(w.at.Unix()))
}

func parseFormerCluster(k, v []byte) (formerCluster, error) {
	d := artifact.Decoder{Rest: v}
	if f := d.Byte(); f != rowFormat {
		d.Err = cmp.Or(d.Err, UnknownFormat("a row of an earlier cluster", f, rowFormat))
	}
	w := formerCluster{
		cluster: strings.TrimPrefix(string(k), wasPrefix),
		index:   uint64(d.Int()),
		at:      time.Unix(d.Int(), 0).UTC(),
	}
	if err := d.End(); err != nil {
		return formerCluster{}, err
	}

	if w.cluster == "" || !bytes.Equal(w.encode(), v) {
		return formerCluster{}, errors.New("not in canonical form")
	}
	return w, nil
}

// RecoveredFrom reports whether this node's cluster was recovered from the one with that id, and
// when.
func (c *Reader) RecoveredFrom(cluster string) (at time.Time, ok bool) {
	_ = c.View(func(s Tx) error {
		k := []byte(wasPrefix + cluster)
		v := s.get(bucketConfig, k)
		if v == nil || cluster == "" {
			return nil
		}

		w, err := parseFormerCluster(k, v)
		if err != nil {
			return damaged(err, "catalog row cfg %q", k)
		}
		at, ok = w.at, true
		return nil
	})
	return at, ok
}

// JustRecovered reports whether the cluster was recovered and has not applied any Raft entries
// since.
func (s Tx) JustRecovered() (bool, error) {
	index, _ := s.Applied()
	_, begun, err := recoveryAt(s, index)
	return begun, err
}

// RecoveredAt returns when the cluster was last recovered. It returns the zero time if there was no
// recovery or the membership has changed since.
func (s Tx) RecoveredAt() (at time.Time, err error) {
	_, index := s.Members()
	w, _, err := recoveryAt(s, index)
	return w.at, err
}

// recoveryAt returns the cluster that was replaced by a recovery at the given Raft index, if any.
func recoveryAt(s Tx, index uint64) (w formerCluster, ok bool, err error) {
	all, err := configRows(s.rows, wasPrefix, parseFormerCluster)
	for _, w := range all {
		if w.index == index {
			return w, true, nil
		}
	}
	return formerCluster{}, false, err
}

// Recovery describes a new cluster whose only member is a survivor of the old one.
type Recovery struct {
	Self     Peer
	Others   []Peer // the other members
	From, To string // the cluster's id before and after
	Index    uint64 // log index of the recovery, one past the last entry
	Term     uint64 // the term of the last entry
	Audit    Audit  // the audit log entry for the recovery
}

// Recover moves the catalog to a new cluster. The caller must apply all log entries first.
func (s Tx) Recover(r Recovery) error {
	b := s.bucket(bucketConfig)
	if s.Gone(r.Self.ID) {
		return errors.New("this node was removed from its cluster: it cannot be recovered")
	}

	all, err := s.Peers() // includes nodes that registered in the entries that were just applied
	if err != nil {
		return err
	}
	for _, p := range slices.Concat(r.Others, all) {
		if p.ID == r.Self.ID {
			continue
		}
		if _, err := s.applyForget(p.ID); err != nil {
			return err
		}
	}

	self, ok, err := s.Peer(r.Self.ID)
	if err != nil {
		return err
	}
	if ok { // a missing row is fine, since the node registers when it starts
		self.Held = false
		self.Level = newestLevel
		if err := b.Put([]byte(nodePrefix+self.ID), appendPeer(nil, self)); err != nil {
			return err
		}
	}

	if _, err := s.applyAudit(r.Audit); err != nil {
		return err
	}
	w := formerCluster{cluster: r.From, index: r.Index, at: r.Audit.Time}
	return errors.Join(
		s.setLevel(newestLevel), // safe, because this node is the only member
		s.ownDB().noteRefounded(w.at),
		b.Put([]byte(wasPrefix+w.cluster), w.encode()),
		s.addPredecessor(r.From),
		b.Put(keyCluster, []byte(r.To)),
		s.setMembers(w.index, soleVoter(r.Self.ID, r.Self.Address)),
		s.setApplied(w.index, r.Term),
	)
}

// soleVoter returns the encoded Raft configuration of a cluster with one member.
func soleVoter(id, address string) []byte {
	voter := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: raft.ServerAddress(address)}
	return raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{voter}})
}

// Refound moves the restored catalog at path to a new cluster whose only member is node. It
// returns the applied index and term.
func Refound(path, node, cluster string, audit []Audit) (index, term uint64, err error) {
	c := New(path, nil)
	if err := c.Open(false); err != nil {
		return 0, 0, err
	}

	err = c.Update(func(s Tx) error {
		index, term = s.Applied()
		if index == 0 {
			return fmt.Errorf("nothing was ever committed to this catalog: %w", artifact.ErrRefused)
		}

		if err := s.addPredecessor(s.Cluster()); err != nil {
			return err
		}
		b := s.bucket(bucketConfig)
		err := errors.Join(
			deleteAll(b, nodePrefix),
			deleteAll(b, gonePrefix),
			b.Delete(keyRebalance),
			b.Put(keyCluster, []byte(cluster)),
		)
		if err != nil {
			return err
		}

		// The ID is a placeholder for the address, which the node registers when it starts.
		if err := s.setMembers(index, soleVoter(node, node)); err != nil {
			return err
		}
		if err := s.setLevel(newestLevel); err != nil { // safe, because this node is the only member
			return err
		}

		for _, a := range audit {
			if r, err := s.applyAudit(a); err != nil || r.Err != nil {
				return errors.Join(err, r.Err)
			}
			if err := s.ownDB().noteRefounded(a.Time); err != nil {
				return err
			}
		}
		return nil
	})
	return index, term, errors.Join(err, c.Close())
}

// deleteAll deletes the rows of b whose keys begin with prefix.
func deleteAll(b *bbolt.Bucket, prefix string) error {
	var keys [][]byte
	for k := range withPrefix(b, []byte(prefix)) {
		keys = append(keys, bytes.Clone(k))
	}
	for _, k := range keys {
		if err := b.Delete(k); err != nil {
			return err
		}
	}
	return nil
}
