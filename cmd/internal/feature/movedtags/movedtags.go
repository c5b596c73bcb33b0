// Package movedtags raises an alarm when the tag of a stored private version was moved. Its state
// is in the audit log, so all nodes share it: the alarm is on while a move is newer than the last
// dismissal.
package movedtags

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
	"modmirror/mirror/base/units"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// Queue keeps the moves that this node has seen until they are in the audit log, which needs a
// quorum. The git sources need it before the catalog is open.
type Queue struct {
	DataDir string
	Now     func() time.Time // returns the cluster time
	Log     *slog.Logger

	mu      sync.Mutex // guards the fields below, and their file
	loaded  bool
	pending []Move
}

// Alarm commits the moves of a queue, and reports those of all nodes.
type Alarm struct {
	*Queue
	Node string // the name of this node
	Raft *cluster.RaftLog
}

// Move is one change of a tag.
type Move struct {
	Time       time.Time `json:"time"`
	Repository string    `json:"repository"`
	Tag        string    `json:"tag"`
	Old        string    `json:"old"`
	New        string    `json:"new"`
}

// maxPendingMoves bounds the work after a rewrite of a whole repository. The log has all moves.
const maxPendingMoves = 1000

// Note is called once for each move that this node sees. It does not wait for a commit.
func (m *Queue) Note(repository, tag, from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.load()
	if len(m.pending) < maxPendingMoves {
		m.pending = append(m.pending, Move{m.Now(), repository, tag, from, to})
		m.save()
	}
}

func (m *Queue) file() string { return filepath.Join(m.DataDir, "moved-tags.json") }

func (m *Queue) load() {
	if m.loaded {
		return
	}
	m.loaded = true
	if _, err := disk.ReadJSON(m.file(), &m.pending); err != nil {
		m.Log.Warn("the moved tags of the last run cannot be read; see its log", "err", err)
	}
}

func (m *Queue) save() {
	if err := disk.ReplaceJSON(m.file(), m.pending); err != nil {
		m.Log.Warn("the moved tags cannot be saved; a restart may lose their alarm", "err", err)
	}
}

// Uncommitted returns the moves that are not in the audit log yet.
func (m *Queue) Uncommitted() []Move {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.load()
	return slices.Clone(m.pending)
}

// Run commits the pending moves until ctx ends.
func (m *Alarm) Run(ctx context.Context) {
	for task.Sleep(ctx, time.Second) {
		done := 0
		for _, move := range m.Uncommitted() {
			if err := m.commit(ctx, move); err != nil {
				m.Log.Debug("a moved tag is not in the audit log yet", "err", err)
				break
			}
			done++
		}

		if done > 0 {
			m.mu.Lock()
			m.pending = slices.Delete(m.pending, 0, done)
			m.save()
			m.mu.Unlock()
		}
	}
}

const commitTimeout = 30 * time.Second

// commit adds a move to the audit log, unless another node has done so. Each node that lists the
// repository sees the move, possibly long after its dismissal.
func (m *Alarm) commit(ctx context.Context, move Move) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if err := m.Raft.Sync(ctx); err != nil {
		return err
	}

	tag := catalog.MovedTag{Repository: move.Repository, Tag: move.Tag, Commit: move.New}
	if known, err := m.Raft.Replica.Catalog.HasMove(ctx, tag); known || err != nil {
		return err
	}

	entry := catalog.Audit{
		Time:   move.Time,
		Actor:  "node " + m.Node,
		Action: catalog.ActionTagMove,
		Reason: tag.Reason(move.Old),
	}
	return m.Raft.Replica.Proposer.AuditWith(ctx, entry, tag.Facts())
}

// lastEntries returns the numbers of the last move and dismissal, even if their entries have expired.
func (m *Alarm) lastEntries(ctx context.Context) (moved, dismissed int64, err error) {
	summary, err := m.Raft.Replica.Catalog.AuditSummary(ctx)
	for _, a := range summary.Actions {
		switch a.Action {
		case catalog.ActionTagMove:
			moved = a.Last
		case catalog.ActionTagDismiss:
			dismissed = a.Last
		}
	}
	return moved, dismissed, err
}

// Problems reports the alarm. It names neither the repository nor the tag, because any client can
// read problems.
func (m *Alarm) Problems(ctx context.Context, l *problem.List) {
	moved, dismissed, _ := m.lastEntries(ctx) // an unreadable catalog is a problem of its own
	if moved > dismissed || len(m.Uncommitted()) > 0 {
		l.Add(problem.MovedTag, "a version tag of a private repository was moved",
			"see modmirror audit --action tag, and then run modmirror private dismiss")
	}
}

// Infos returns the stored .info files of a module's tagged versions, which name their commits.
func (m *Alarm) Infos(r api.Request, q api.InfoQuery) ([]string, error) {
	if err := module.CheckPath(q.Module); err != nil {
		return nil, artifact.BadRequest("%v", err)
	}

	ctx, stored := r.Context(), m.Raft.Replica.Catalog
	versions, err := stored.Versions(ctx, q.Module)
	if err != nil {
		return nil, err
	}

	infos := []string{}
	for _, v := range slices.DeleteFunc(versions, module.IsPseudoVersion) {
		man, err := stored.Manifest(ctx, module.Version{Path: q.Module, Version: v})
		if err != nil {
			return nil, err
		}
		if man.Info.IsZero() {
			continue
		}

		info, err := stored.Inline(ctx, man.Info.Digest)
		if err != nil {
			return nil, err
		}
		infos = append(infos, string(info))
	}
	return infos, nil
}

// Dismiss clears the alarm, and returns the moves that it was about.
func (m *Alarm) Dismiss(r api.Request, q api.Dismissal) ([]catalog.Audit, error) {
	ctx := r.Context()
	if err := m.Raft.Sync(ctx); err != nil {
		return nil, err
	}

	moved, dismissed, err := m.lastEntries(ctx)
	if err != nil || moved <= dismissed {
		return []catalog.Audit{}, err
	}
	filter := catalog.AuditFilter{Action: catalog.ActionTagMove, After: dismissed}
	moves, err := m.Raft.Replica.Catalog.SearchAudits(ctx, filter)
	if err != nil {
		return nil, err
	}

	return append([]catalog.Audit{}, moves...), m.Raft.Replica.Proposer.Audit(ctx, catalog.Audit{
		Actor:  cmp.Or(r.Actor(q.By), "operator"),
		Action: catalog.ActionTagDismiss,
		Reason: fmt.Sprintf("%s, up to entry %d", units.Count(len(moves), "moved tag"), moved),
	})
}
