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

// fsm applies committed entries to the catalog. raft calls it from one goroutine.
type fsm struct {
	catalog *catalog.DB
	stable  raft.StableStore // the key-value part of the log file
	entries raft.LogStore    // the Raft log; may be nil in tests
	guard   *diskGuard
	log     *slog.Logger
	metrics *metrics
	ended   <-chan struct{} // closed once raft has been told to shut down; may be nil
	// changed is called after each batch of entries is applied. Its argument is true if the set of
	// registered nodes may have changed.
	changed func(peers bool)
	// forked is called when a checksum database fork may have been committed.
	forked func()
	// listed is called with the module path whenever a version list changes. See
	// [Config.OnListing].
	listed func(string)
	// stopped is the error that ended the applying of entries, if any. Only raft's state machine
	// goroutine accesses it.
	stopped error
	done    atomic.Uint64 // index of the last entry that was applied in this process
}

var _ raft.BatchingFSM = (*fsm)(nil)

func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries in transactions of up to 4 MiB. Each transaction also stores the
// resulting index, term and configuration. The result depends only on the entries and the catalog,
// so every node computes the same state. The response to an entry is a []catalog.Result with one
// result per command, nil if the entry was already applied, or the error that stopped this node.
//
// An unparsable entry or a disk fault stops the node's writes. No entry is ever skipped: the
// catalog keeps its index, and a restart continues there. On a full disk ApplyBatch waits,
// because raft delivers each entry only once.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	for begin := 0; begin < len(logs); {
		end := begin + partLength(logs[begin:])
		f.applyPart(logs[begin:end], out[begin:end])
		begin = end
	}
	return out
}

// partLength returns how many leading entries fit into one transaction, but at least one.
func partLength(logs []*raft.Log) int {
	size := 0
	for i, l := range logs {
		size += len(l.Data)
		if i > 0 && size > maxApplying {
			return i
		}
	}
	return len(logs)
}

// applyPart applies logs in one transaction, and stores their responses in out.
func (f *fsm) applyPart(logs []*raft.Log, out []any) {
	fault.Point(fault.ApplyBegin)

	err := f.stopped
	if err == nil {
		err = f.guard.writeRetrying("write the catalog", f.ended, func() error {
			clear(out)
			return f.catalog.Apply(logs, out)
		})
		f.stopped = err
	}
	if err != nil {
		for i := range out {
			out[i] = err
		}
		return
	}
	fault.Point(fault.ApplyDone)
	f.done.Store(logs[len(logs)-1].Index)

	peers := false
	for _, results := range out {
		peers = f.report(results) || peers
	}
	f.changed(peers)
}

// report handles the results of one applied entry: it updates the metrics, invokes the callbacks
// and logs rejected commands. It reports whether the table of registered nodes changed.
func (f *fsm) report(response any) (peers bool) {
	results, _ := response.([]catalog.Result)
	for _, r := range results {
		f.metrics.applied(r.Err)
		peers = peers || r.Peers

		if r.Forked {
			f.forked()
		}
		if r.Listed != "" {
			f.listed(r.Listed)
		}

		switch {
		case errors.Is(r.Err, artifact.ErrConflict):
			f.log.Error("conflict: the committed version stays, the evidence is kept",
				"module", r.Manifest.Module.Path, "version", r.Manifest.Module.Version, "err", r.Err)
		case errors.Is(r.Err, artifact.ErrRefused):
			f.log.Error("a committed command failed its checks and has no effect", "err", r.Err)
		}
	}
	return peers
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

// Persist writes no data. It only tells the sink that the snapshot was taken by this node, rather
// than received from the leader.
func (liveSnapshot) Persist(k raft.SnapshotSink) error {
	k.(*sink).local = true
	return nil
}

func (liveSnapshot) Release() {}

// Restore replaces the catalog with a snapshot received from the leader.
func (f *fsm) Restore(r io.ReadCloser) error {
	for {
		w, ok := r.(raft.ReadCloserWrapper)
		if !ok {
			break
		}
		r = w.WrappedReadCloser()
	}
	in, ok := r.(*installed)
	if !ok {
		return fmt.Errorf("restore from a %T, which is not an installed snapshot", r)
	}

	if err := f.guard.Failed(); err != nil {
		return err
	}
	// Record the snapshot's index before replacing the catalog. Otherwise, after a crash, the
	// startup check would find the catalog ahead of the log and refuse to start.
	if err := f.stable.SetUint64(keyInstalled, in.meta.Index); err != nil {
		return err
	}
	fault.Point(fault.SnapshotMarked)

	var applied uint64
	if err := f.catalog.View(func(s catalog.Tx) error { applied, _ = s.Applied(); return nil }); err != nil {
		applied = f.done.Load() // the old catalog may be damaged, which must not prevent its replacement
	}
	const what = "replace the catalog by a snapshot"
	if err := f.guard.writeRetrying(what, f.ended, func() error { return f.catalog.Replace(in.path) }); err != nil {
		return err
	}
	f.done.Store(in.meta.Index)
	fault.Point(fault.SnapshotRestored)

	if f.entries != nil {
		// The catalog has already been replaced, so Restore must report success to raft. A failure
		// here is only logged.
		if err := alignLog(f.entries, applied, in.meta); err != nil {
			f.log.Warn("remove entries that the snapshot supersedes", "err", err)
		}
	}

	f.log.Info("catalog replaced by the leader's snapshot",
		"index", in.meta.Index, "term", in.meta.Term, "checked", in.took)
	f.forked()
	f.listed("")
	f.changed(true)
	return nil
}
