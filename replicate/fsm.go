package replicate

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/catalog"
)

// maxApplyBytes is the maximum total size of the entries applied in one transaction.
const maxApplyBytes = 4 << 20

// fsm applies committed entries to the catalog. raft calls it from one goroutine.
type fsm struct {
	catalog  *catalog.DB
	stable   raft.StableStore // the key-value part of the log file
	entries  raft.LogStore    // the Raft log; may be nil in tests
	guard    *diskGuard
	log      *slog.Logger
	metrics  *metrics
	shutdown <-chan struct{} // closed once raft has been told to shut down; may be nil
	applying *atomic.Uint64  // see [raftCore.applying]; onChange resets it
	// onChange is called after each batch of entries is applied. Its argument is true if the set of
	// registered nodes may have changed.
	onChange func(peersChanged bool)
	// onFork is called when a checksum database fork may have been committed.
	onFork func()
	// onListing is called with the module path whenever a version list changes. See
	// [Config.OnListing].
	onListing func(string)

	// applyErr is the first error from applying an entry. Once it is set, no more entries are
	// applied. Only raft's state machine goroutine accesses it.
	applyErr    error
	lastApplied atomic.Uint64 // index of the last entry that was applied in this process
}

var _ raft.BatchingFSM = (*fsm)(nil)

func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries in transactions of up to 4 MiB. Each transaction also stores the
// resulting index, term and configuration. The result depends only on the entries and the catalog,
// so every node computes the same state. The response to an entry is a []catalog.Result with one
// result per command, nil if the entry was already applied, or the error that stopped this node.
//
// An unparsable entry or a disk fault stops the node's writes. No entry is ever skipped: the
// catalog's applied index does not advance, so the entry is tried again after a restart. On a full
// disk ApplyBatch waits for space instead of failing, because raft would not deliver the entries
// again.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	for begin := 0; begin < len(logs); {
		end := begin + chunkLength(logs[begin:])
		f.applyChunk(logs[begin:end], out[begin:end])
		begin = end
	}
	return out
}

// chunkLength returns how many leading entries fit into one transaction, but at least one.
func chunkLength(logs []*raft.Log) int {
	size := 0
	for i, l := range logs {
		size += len(l.Data)
		if i > 0 && size > maxApplyBytes {
			return i
		}
	}
	return len(logs)
}

// applyChunk applies logs in one transaction, and stores their responses in out.
func (f *fsm) applyChunk(logs []*raft.Log, out []any) {
	fault.Point(fault.ApplyBegin)

	if f.applyErr == nil {
		f.applying.Store(logs[0].Index)
		f.applyErr = f.guard.WriteRetrying("write the catalog", f.shutdown, func() error {
			clear(out)
			return f.catalog.Apply(logs, out)
		})
	}
	if f.applyErr != nil {
		for i := range out {
			out[i] = f.applyErr
		}
		return
	}
	fault.Point(fault.ApplyDone)
	f.lastApplied.Store(logs[len(logs)-1].Index)

	peersChanged := false
	for _, results := range out {
		if f.handleResults(results) {
			peersChanged = true
		}
	}
	f.onChange(peersChanged)
}

// handleResults handles the results of one applied entry: it updates the metrics, invokes the
// callbacks and logs rejected commands. It reports whether the table of registered nodes changed.
func (f *fsm) handleResults(response any) (peersChanged bool) {
	results, _ := response.([]catalog.Result)
	for _, r := range results {
		f.metrics.countCommand(r.Err)
		peersChanged = peersChanged || r.Peers

		if r.Forked {
			f.onFork()
		}
		if r.Listed != "" {
			f.onListing(r.Listed)
		}

		switch {
		case r.LostRace: // only the publisher needs to know
		case errors.Is(r.Err, artifact.ErrConflict):
			f.log.Error("conflict: the committed version stays, the evidence is kept",
				"module", r.Manifest.Module.Path, "version", r.Manifest.Module.Version, "err", r.Err)
		case errors.Is(r.Err, artifact.ErrVerification):
			f.log.Error("a committed command failed its checks and has no effect", "err", r.Err)
		case errors.Is(r.Err, catalog.ErrInvalid):
			f.log.Warn("a committed command is refused and has no effect", "err", r.Err)
		}
	}
	return peersChanged
}

// Snapshot returns immediately. The catalog file itself serves as the snapshot, so there is nothing
// to copy.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.guard.Failed(); err != nil {
		return nil, err
	}
	return liveSnapshot{}, nil
}

// liveSnapshot is a placeholder without data, because the catalog file serves as the snapshot.
type liveSnapshot struct{}

// Persist writes no data. It only marks the snapshot as taken by this node, rather than received
// from the leader.
func (liveSnapshot) Persist(k raft.SnapshotSink) error {
	k.(*snapshotSink).local = true
	return nil
}

func (liveSnapshot) Release() {}

// Restore replaces the catalog with a snapshot received from the leader.
func (f *fsm) Restore(r io.ReadCloser) error {
	r = unwrapReader(r)
	snapshot, ok := r.(*receivedSnapshot)
	if !ok {
		return fmt.Errorf("restore from a %T, which is not an installed snapshot", r)
	}

	if err := f.guard.Failed(); err != nil {
		return err
	}
	// Record the snapshot's index before replacing the catalog. Otherwise, after a crash, the
	// startup check would find the catalog ahead of the log and refuse to start.
	if err := f.stable.SetUint64(keyInstalled, snapshot.meta.Index); err != nil {
		return err
	}
	fault.Point(fault.SnapshotMarked)

	applied, err := viewValue(f.catalog, appliedIndex)
	if err != nil {
		applied = f.lastApplied.Load() // the old catalog may be damaged, which must not prevent its replacement
	}

	f.applying.Store(applied + 1)
	replace := func() error { return f.catalog.Replace(snapshot.path) }
	if err := f.guard.WriteRetrying("replace the catalog by a snapshot", f.shutdown, replace); err != nil {
		return err
	}
	f.lastApplied.Store(snapshot.meta.Index)
	fault.Point(fault.SnapshotRestored)

	if f.entries != nil {
		// The catalog has already been replaced, so Restore must report success to raft. A failure
		// here is only logged.
		if err := alignLog(f.entries, applied, snapshot.meta); err != nil {
			f.log.Warn("remove entries that the snapshot supersedes", "err", err)
		}
	}

	f.log.Info("catalog replaced by the leader's snapshot",
		"index", snapshot.meta.Index, "term", snapshot.meta.Term, "checked", snapshot.verifyTime)

	// Anything in the catalog may have changed, so invoke every callback.
	const (
		allModules   = ""
		peersChanged = true
	)
	f.onFork()
	f.onListing(allModules)
	f.onChange(peersChanged)
	return nil
}

// unwrapReader removes the wrappers that raft puts around the reader of a snapshot.
func unwrapReader(r io.ReadCloser) io.ReadCloser {
	for {
		wrapper, ok := r.(raft.ReadCloserWrapper)
		if !ok {
			return r
		}
		r = wrapper.WrappedReadCloser()
	}
}
