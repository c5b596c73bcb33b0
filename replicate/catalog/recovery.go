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
	"modmirror/mirror/base/codec"
)

// A recovery or a restore gives a catalog a new cluster ID. It drops the old members, and keeps
// all committed data. Package replicate explains why the ID changes.

// formerClusterPrefix is the key prefix of the rows in bucketConfig that list the clusters from
// which this one was recovered:
//
//	was/<cluster>  byte 1, uvarint index, uvarint seconds since 1970
const formerClusterPrefix = "was/"

// formerCluster describes a cluster from which this one was recovered. It is stored under a key
// starting with formerClusterPrefix.
type formerCluster struct {
	cluster string
	index   uint64 // log index of the recovery
	at      time.Time
}

func (former formerCluster) encode() []byte {
	return binary.AppendUvarint(binary.AppendUvarint([]byte{rowFormat}, former.index), uint64(former.at.Unix()))
}

func parseFormerCluster(k, v []byte) (formerCluster, error) {
	d := codec.Decoder{Rest: v}
	if f := d.Byte(); f != rowFormat {
		d.Err = cmp.Or(d.Err, UnknownFormat("a row of an earlier cluster", f, rowFormat))
	}
	former := formerCluster{
		cluster: strings.TrimPrefix(string(k), formerClusterPrefix),
		index:   uint64(d.Int()),
		at:      time.Unix(d.Int(), 0).UTC(),
	}
	if err := d.End(); err != nil {
		return formerCluster{}, err
	}

	if former.cluster == "" || !bytes.Equal(former.encode(), v) {
		return formerCluster{}, errors.New("not in canonical form")
	}
	return former, nil
}

// JustRecovered reports whether the cluster was recovered and has not applied any Raft entries
// since.
func (tx Tx) JustRecovered() (bool, error) {
	index, _ := tx.Applied()
	_, recovered, err := recoveryAt(tx, index)
	return recovered, err
}

// RecoveredAt returns when the cluster was last recovered. It returns the zero time if there was no
// recovery or the membership has changed since.
func (tx Tx) RecoveredAt() (at time.Time, err error) {
	_, index := tx.Members()
	former, _, err := recoveryAt(tx, index)
	return former.at, err
}

// recoveryAt returns the cluster that was replaced by a recovery at the given Raft index, if any.
func recoveryAt(tx Tx, index uint64) (former formerCluster, ok bool, err error) {
	all, err := configRows(tx.rows, formerClusterPrefix, parseFormerCluster)
	for _, former := range all {
		if former.index == index {
			return former, true, nil
		}
	}
	return formerCluster{}, false, err
}

// Recovery describes a new cluster whose only member is a survivor of the old one.
type Recovery struct {
	Self     Peer
	Others   []Peer // the other members of the old cluster, which the recovery removes
	From, To string // the cluster's id before and after
	Index    uint64 // log index of the recovery, one past the last entry
	Term     uint64 // the term of the last entry
	Audit    Audit  // the audit log entry for the recovery
}

// Recover rewrites the catalog so that it belongs to the new cluster r.To, whose only member is
// r.Self. The caller must apply all Raft log entries first.
func (tx Tx) Recover(r Recovery) error {
	b := tx.bucket(bucketConfig)
	if tx.Gone(r.Self.ID) {
		return errors.New("this node was removed from its cluster: it cannot be recovered")
	}

	all, err := tx.Peers() // includes nodes that registered in the entries that were just applied
	if err != nil {
		return err
	}
	for _, p := range slices.Concat(r.Others, all) {
		if p.ID == r.Self.ID {
			continue
		}
		if _, err := tx.applyForget(p.ID); err != nil {
			return err
		}
	}

	self, ok, err := tx.Peer(r.Self.ID)
	if err != nil {
		return err
	}
	if ok { // a missing row is fine, since the node registers when it starts
		self.Demoted = false
		self.Level = newestLevel
		if err := b.Put([]byte(nodePrefix+self.ID), appendPeer(nil, self)); err != nil {
			return err
		}
	}

	if err := tx.setSuccessorLevel(); err != nil {
		return err
	}
	if err := tx.skipAuditNumbers(r.Audit.Time); err != nil {
		return err
	}
	if _, err := tx.applyAudit(r.Audit); err != nil {
		return err
	}
	former := formerCluster{cluster: r.From, index: r.Index, at: r.Audit.Time}
	return errors.Join(
		tx.ownDB().recordRestoreTime(former.at),
		b.Put([]byte(formerClusterPrefix+former.cluster), former.encode()),
		tx.addPredecessor(r.From),
		b.Put(keyCluster, []byte(r.To)),
		tx.setMembers(former.index, soleVoter(r.Self.ID, r.Self.Address)),
		tx.setApplied(former.index, r.Term),
	)
}

// skipAuditNumbers starts the audit numbers of a restored or recovered cluster above those of the
// history that it leaves, or an export would skip the new entries. That history's last number is
// unknown. But no cluster adds 1000 entries a second for long, so the Unix time in milliseconds is
// higher.
func (tx Tx) skipAuditNumbers(now time.Time) error {
	s := auditLog{tx.rows}
	last, unknown, err := s.ends()
	if err != nil {
		return err
	}
	return s.putPair([]byte{indexEnds}, max(last, now.UnixMilli()), unknown)
}

// soleVoter returns the encoded Raft configuration of a cluster with one member.
func soleVoter(id, address string) []byte {
	voter := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: raft.ServerAddress(address)}
	return raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{voter}})
}

// Refound rewrites the restored catalog at path so that it belongs to a new cluster, whose only
// member is node. It returns the index and term of the last applied Raft entry.
func Refound(path, node, cluster string, audit []Audit) (index, term uint64, err error) {
	err = updateFile(path, func(tx Tx) error {
		index, term = tx.Applied()
		if index == 0 {
			return fmt.Errorf("nothing was ever committed to this catalog: %w", artifact.ErrVerification)
		}

		if err := tx.addPredecessor(tx.Cluster()); err != nil {
			return err
		}
		b := tx.bucket(bucketConfig)
		err := errors.Join(
			deleteAll(b, nodePrefix),
			deleteAll(b, removedNodePrefix),
			b.Delete(keyRebalance),
			b.Put(keyCluster, []byte(cluster)),
		)
		if err != nil {
			return err
		}

		// Pass the node ID as a placeholder address. The node registers its real address when it
		// starts.
		if err := tx.setMembers(index, soleVoter(node, node)); err != nil {
			return err
		}
		if err := tx.setSuccessorLevel(); err != nil {
			return err
		}

		for _, a := range audit {
			if err := tx.skipAuditNumbers(a.Time); err != nil {
				return err
			}
			if r, err := tx.applyAudit(a); err != nil || r.Err != nil {
				return errors.Join(err, r.Err)
			}
			if err := tx.ownDB().recordRestoreTime(a.Time); err != nil {
				return err
			}
		}
		return nil
	})
	return index, term, err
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
