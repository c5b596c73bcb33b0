package replicate

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
)

// A recovery is for a cluster that has permanently lost its quorum. It makes one surviving node
// the only voter of a new cluster. Committed entries that never reached the survivor are lost.
//
// # Unapplied entries
//
// It is unknown whether the entries after the catalog's index were committed. All are applied, as
// raft.RecoverCluster does. This is safe: a leader proposed each of them, and Apply checks each
// one again. An entry that no client saw acknowledged is harmless.
//
// The other nodes that stored blobs are gone, so some published zips may be missing on the
// survivor. They are reported to the operator.
//
// # A new cluster id
//
// The new catalog marks the old members as removed, but they never read it. If a quorum of them
// returns, it can commit different entries at the same indexes. Every release checks the cluster
// id in each handshake, so a new id keeps the two clusters apart. The new cluster remembers the
// old id, and tells returning nodes about the recovery.
//
// # Crashes
//
// A single catalog transaction applies the entries and writes the members, the new id and the audit
// row. It sets the catalog's index to one past the end of the log. The remaining steps can be
// derived from the catalog, so after a crash the next process to open the directory completes them:
//
//   - The log records that the catalog is ahead of it.
//   - The log's entries are deleted. They belong to the old cluster, so joining nodes must get
//     the catalog instead.
//   - node.json gets the new cluster id.

// Survivor is the locked data directory of a stopped node that may be recovered. The caller must
// close it.
type Survivor struct {
	*catalog.Reader
	*dataDir
	beforeStep func(step string) error // called before each step; tests use it to inject a crash
}

// OpenSurvivor opens the data directory of a stopped node. It writes only to complete an
// interrupted recovery. The error matches [ErrLocked] if the node runs.
func OpenSurvivor(dir string) (*Survivor, error) { return openSurvivor(dir, noHook) }

func noHook(string) error { return nil }

func openSurvivor(dir string, beforeStep func(string) error) (*Survivor, error) {
	c := catalog.New(catalog.Path(dir), nil)
	v := &Survivor{Reader: &c.Reader, dataDir: &dataDir{path: dir, catalog: c}, beforeStep: beforeStep}
	if err := v.open(); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", dir, catalog.Printable(err)), v.Close())
	}
	return v, nil
}

func (v *Survivor) open() (err error) {
	if v.lock, err = Lock(v.path); err != nil {
		return err
	}
	if err := checkRestored(v.path); err != nil {
		return err
	}

	v.id, err = readIdentity(identityPath(v.path))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no node.json; %s", restoreAdvice)
	}
	if err != nil {
		return err
	}
	if v.id.State != stateFounded {
		return errors.New("its node has never been part of a cluster")
	}

	if v.store, err = openLog(logPath(v.path)); err != nil {
		return withAdvice(err)
	}
	if err := v.catalog.Open(false); err != nil {
		return withAdvice(err)
	}

	if err := v.completeRecovery(v.beforeStep); err != nil {
		return err
	}
	return v.check()
}

// Close releases the directory.
func (v *Survivor) Close() error { return v.close() }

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
		r.Applied, r.Index, r.Term = p.Index, p.Index, p.Term
		r.Seq, r.Root = p.Seq, p.Root
		conf, _ = s.Members()
		r.Recovered, err = s.RecoveredAt()
		return err
	})
	if err != nil {
		return r, err
	}

	err = v.eachEntryAfter(r.Applied, func(l *raft.Log) error {
		r.Index, r.Term = l.Index, l.Term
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

func (v *Survivor) eachEntryAfter(index uint64, f func(l *raft.Log) error) error {
	last, err := v.store.LastIndex()
	if err != nil {
		return err
	}

	for index++; index <= last; index++ {
		var l raft.Log
		if err := v.store.GetLog(index, &l); err != nil {
			return err
		}
		if err := catalog.Safely(true, func() error { return f(&l) }); err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
	}
	return nil
}

// setNodes fills Node, Members and Known.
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
		p.Member, p.Voter = true, m.Suffrage == raft.Voter
		p.Name = cmp.Or(p.Name, p.ID[:min(8, len(p.ID))])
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
		if _, other := byID[p.ID]; other {
			r.Known = append(r.Known, p)
		}
	}
	return nil
}

// Others returns all members except the node being recovered.
func (r Remains) Others() []catalog.Peer {
	return slices.DeleteFunc(slices.Clone(r.Members), func(p catalog.Peer) bool { return p.ID == r.Node.ID })
}

// Recover makes the survivor the only voter of a new cluster, and returns that cluster's id. It
// also adds the given row to the audit log.
func (v *Survivor) Recover(a catalog.Audit) (cluster string, err error) {
	r, err := v.Remains()
	if err != nil {
		return "", err
	}
	if r.Node.ID == "" {
		return "", errors.New("this node cannot be recovered because it is not a member: it was removed, or was about to join")
	}
	if len(r.Others()) == 0 {
		return "", errors.New("this node is the only member of its cluster: it has its quorum and needs no recovery")
	}

	cluster = rand.Text()
	a.Number = 0
	a.Time = a.Time.UTC().Round(0)
	a.Reason = r.auditReason(a.Reason, cluster)
	if err := a.Check(); err != nil {
		return "", err
	}

	if err := v.beforeStep("begin"); err != nil {
		return "", err
	}
	change := catalog.Recovery{
		Self: r.Node, Others: r.Others(), From: r.Cluster, To: cluster, Index: r.Index + 1, Term: r.Term, Audit: a,
	}
	err = v.catalog.Update(func(s catalog.Tx) error {
		if err := v.applyRest(s, r.Applied); err != nil {
			return err
		}
		return errors.Join(s.Recover(change), v.beforeStep("commit"))
	})
	if err != nil {
		return "", err
	}

	if err := v.completeRecovery(v.beforeStep); err != nil {
		return cluster, err
	}
	return cluster, v.check()
}

// auditReason appends a summary of the recovery to the operator's reason.
func (r Remains) auditReason(why, cluster string) string {
	var names []string
	for _, p := range r.Others() {
		names = append(names, fmt.Sprintf("%s (%s at %s)", p.Name, p.ID, p.Address))
	}
	text := fmt.Sprintf("%s [cluster %s became %s on %s (%s) at index %d, after term %d, without %s",
		why, r.Cluster, cluster, r.Node.Name, r.Node.ID, r.Index+1, r.Term, strings.Join(names, ", "))
	return artifact.Truncate(text, catalog.MaxAuditReason-8) + "]"
}

// applyRest applies the entries after index.
func (v *Survivor) applyRest(s catalog.Tx, index uint64) error {
	return v.eachEntryAfter(index, func(l *raft.Log) error {
		err := s.ApplyLogs([]*raft.Log{l}, make([]any, 1))
		if errors.Is(err, catalog.ErrNoChange) {
			return nil
		}
		return err
	})
}

// completeRecovery updates the log and node.json if the catalog ends with a recovery that node.json
// does not reflect. It does nothing if the log has grown since the recovery. In that case node.json
// is merely an outdated copy, and clearing the log would lose entries.
func (d *dataDir) completeRecovery(beforeStep func(string) error) error {
	var begun bool
	var cluster string
	var applied uint64
	err := d.catalog.View(func(s catalog.Tx) (err error) {
		applied, _ = s.Applied()
		cluster = s.Cluster()
		begun, err = d.id.recoveryPending(s)
		return err
	})
	if err != nil || !begun {
		return err
	}

	f, err := readLogState(d.store, applied)
	if err != nil {
		return err
	}
	if err := d.id.checkLog(f); err != nil {
		return err
	}
	if f.last > applied {
		return nil
	}

	d.id.Cluster = cluster
	steps := []struct {
		name string
		do   func() error
	}{
		{"log", func() error { return d.store.SetUint64(keyInstalled, applied) }},
		{"cut", func() error {
			if f.last == 0 {
				return nil
			}
			return d.store.DeleteRange(f.first, f.last)
		}},
		{"node.json", func() error { return disk.ReplaceJSON(identityPath(d.path), d.id) }},
		{"done", func() error { return nil }},
	}
	for _, step := range steps {
		if err := beforeStep(step.name); err != nil {
			return err
		}
		if err := step.do(); err != nil {
			return err
		}
	}
	return nil
}

// recoveryPending reports whether the catalog ends with a recovery that node.json does not
// reflect yet.
func (id identity) recoveryPending(s catalog.Tx) (bool, error) {
	begun, err := s.JustRecovered()
	return begun && s.Cluster() != id.Cluster, err
}

// All calls f for each manifest that the catalog would contain after a recovery. It stops at the
// first error.
func (v *Survivor) All(ctx context.Context, f func(artifact.Manifest) error) error {
	r, err := v.Remains()
	if err != nil {
		return err
	}

	for m, err := range v.Manifests(ctx) {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if err := f(m); err != nil {
			return err
		}
	}

	for _, m := range r.Tail {
		if err := f(m); err != nil {
			return err
		}
	}
	return nil
}
