package centre

import (
	"context"
	"path/filepath"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/ledger"
)

// The roster is saved, because an edge that has lost its link or has stopped does not poll a restarted
// node. A revocation must still wait for the first, and not for the second.

const (
	rosterFileName   = "edges.json"
	rosterFileFormat = 1

	saveEvery = time.Minute // keeps the saved ages roughly current, in case of a crash
	savePause = time.Second // the minimum time between two writes
)

// rosterFile is the content of edges.json.
type rosterFile struct {
	Format int        `json:"format"`
	Saved  time.Time  `json:"saved"` // the time to which the ages refer
	Polls  []lastPoll `json:"polls"`
}

func (s *Server) rosterPath() string { return filepath.Join(s.config.DataDir, rosterFileName) }

// loadRoster adds the saved polls to the roster.
func (s *Server) loadRoster() {
	var file rosterFile
	found, err := disk.ReadJSON(s.rosterPath(), &file)
	s.hasRosterFile = found
	if err != nil || found && file.Format != rosterFileFormat {
		s.config.Log.Warn("cannot read the list of edges; they count as silent until they poll",
			"file", rosterFileName, "err", err)
		return
	}

	saved := time.Now().Add(-max(time.Since(file.Saved), 0))
	for _, p := range file.Polls {
		// The numbers in the audit log may be those of another cluster, as after a recovery.
		p.Confirmed, p.Overdue, p.LockedOut = 0, 0, 0
		p.at = saved.Add(-max(p.Age, 0))
		if ledger.IsInstance(p.Instance) {
			s.roster.merge(p)
		}
	}
}

// KeepRoster saves the list of edges whenever one appears, stops or starts, and once more when ctx is
// done.
func (s *Server) KeepRoster(ctx context.Context) {
	var lastErr error
	save := func() {
		err := s.saveRoster(context.WithoutCancel(ctx))
		if err != nil && lastErr == nil {
			s.config.Log.Warn("cannot save the list of edges", "file", rosterFileName, "err", err)
		}
		lastErr = err
	}
	defer save()

	for {
		select {
		case <-s.roster.changed:
		case <-time.After(saveEvery):
		case <-ctx.Done():
			return
		}

		save()
		task.Sleep(ctx, savePause)
	}
}

func (s *Server) saveRoster(ctx context.Context) error {
	if s.roster.isEmpty() && !s.hasRosterFile {
		return nil
	}

	polls, err := s.lastPolls(ctx)
	if err != nil {
		return err
	}
	s.hasRosterFile = true
	return disk.ReplaceJSON(s.rosterPath(), rosterFile{Format: rosterFileFormat, Saved: time.Now().UTC(), Polls: polls})
}
