package replicate

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// A recovery is for a cluster that has permanently lost its quorum. It makes one surviving node
// the only voter of a new cluster. Committed entries that never reached the survivor are lost.
//
// # Unapplied entries
//
// It is unknown whether the entries after the catalog's index were committed. All are applied, as
// raft.RecoverCluster does. This is safe: a leader proposed each of them, and Apply checks each
// one again. At worst, a write takes effect although its client never received a confirmation.
//
// The other nodes that stored blobs are gone, so some published zips may be missing on the
// survivor. They are reported to the operator.
//
// # A new cluster id
//
// The new catalog marks the old members as removed, but they never receive it. If a quorum of them
// returns, it can commit different entries at the same indexes. Every release checks the cluster id
// in each handshake, so a new id keeps the two clusters apart. The new cluster remembers the old
// id, so that it can notify returning nodes of the recovery.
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
// interrupted recovery. The error matches [ErrLocked] if the node is running.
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
	if err := checkNotRestoring(v.path); err != nil {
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
	if err := v.catalog.Open(openReadWrite); err != nil {
		return withAdvice(err)
	}

	if err := v.completeRecovery(v.beforeStep); err != nil {
		return err
	}
	return v.check()
}

// Close closes the files and unlocks the data directory.
func (v *Survivor) Close() error { return v.close() }

func eachEntryAfter(store *raftadapter.SealedLog, index uint64, f func(l *raft.Log) error) error {
	last, err := store.LastIndex()
	if err != nil {
		return err
	}

	for index++; index <= last; index++ {
		var l raft.Log
		if err := store.GetLog(index, &l); err != nil {
			return err
		}
		if err := raftadapter.CatchPanic(func() error { return f(&l) }); err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
	}
	return nil
}

// Recover makes the survivor the only voter of a new cluster, and returns that cluster's id. It
// also adds the given row to the audit log.
func (v *Survivor) Recover(audit catalog.Audit) (cluster string, err error) {
	remains, err := v.Remains()
	if err != nil {
		return "", err
	}
	if remains.Node.ID == "" {
		return "", errors.New("this node cannot be recovered because it is not a member: it was removed, or was about to join")
	}
	if len(remains.Others()) == 0 {
		return "", errors.New("this node is the only member of its cluster: it has its quorum and needs no recovery")
	}

	cluster = rand.Text()
	audit.Number = 0
	audit.Time = audit.Time.UTC().Round(0)
	audit.Reason = remains.auditReason(audit.Reason, cluster)
	if err := audit.Check(); err != nil {
		return "", err
	}

	if err := v.beforeStep("begin"); err != nil {
		return "", err
	}
	change := catalog.Recovery{
		Self:   remains.Node,
		Others: remains.Others(),
		From:   remains.Cluster,
		To:     cluster,
		Index:  remains.Index + 1,
		Term:   remains.Term,
		Audit:  audit,
	}
	err = v.catalog.Update(func(s catalog.Tx) error {
		if err := v.applyRemaining(s, remains.Applied); err != nil {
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

	const suffixReserve = 8 // bytes kept free for the closing bracket
	return printable.Truncate(text, catalog.MaxAuditReason-suffixReserve) + "]"
}

// applyRemaining applies the Raft log entries after index to the catalog.
func (v *Survivor) applyRemaining(s catalog.Tx, index uint64) error {
	return eachEntryAfter(v.store, index, func(l *raft.Log) error {
		err := s.ApplyLogs([]*raft.Log{l}, make([]any, 1))
		if errors.Is(err, catalog.ErrNoChange) {
			return nil
		}
		return err
	})
}

// completeRecovery finishes a recovery that has been written to the catalog: it clears the Raft log
// and saves the new cluster id in node.json. It does nothing if no recovery is pending.
func (d *dataDir) completeRecovery(beforeStep func(string) error) error {
	var pending bool
	var cluster string
	var applied uint64
	err := d.catalog.View(func(s catalog.Tx) (err error) {
		applied, _ = s.Applied()
		cluster = s.Cluster()
		pending, err = d.id.recoveryPending(s)
		return err
	})
	if err != nil || !pending {
		return err
	}

	state, err := readLogState(d.store, applied)
	if err != nil {
		return err
	}
	if err := d.id.checkLog(state); err != nil {
		return err
	}
	if state.last > applied {
		// The node has appended entries since the recovery, so the recovery did finish and
		// node.json is merely an outdated copy. Clearing the log would lose those entries.
		return nil
	}
	d.id.Cluster = cluster

	if err := beforeStep("log"); err != nil {
		return err
	}
	if err := d.store.SetUint64(keyInstalled, applied); err != nil {
		return err
	}

	if err := beforeStep("cut"); err != nil {
		return err
	}
	if state.last != 0 {
		if err := d.store.DeleteRange(state.first, state.last); err != nil {
			return err
		}
	}

	if err := beforeStep("node.json"); err != nil {
		return err
	}
	if err := disk.ReplaceJSON(identityPath(d.path), d.id); err != nil {
		return err
	}
	return beforeStep("done")
}

// recoveryPending reports whether the last change to the catalog was a recovery, and node.json
// still contains the old cluster id.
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
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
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
