package edges

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/edge"
)

// sums returns the go.sum hashes and the .info file of a version. The edge must be allowed to read
// the version's go.mod.
func (s *Server) sums(r request) (any, error) {
	var mv module.Version
	if err := r.decode(&mv); err != nil {
		return nil, err
	}
	if !artifact.IsCanonical(mv) {
		return nil, artifact.BadRequest("%.200q is not a module version", mv)
	}

	ctx := r.Context()
	mod, err := s.config.Mirror.Open(ctx, r.Request, mv, artifact.Mod)
	if err != nil {
		return nil, err
	}
	mod.Close()

	man := mod.Manifest
	if mod.Uncommitted || man.Record.IsZero() {
		return nil, fmt.Errorf("%s is not committed: %w", mv, artifact.ErrNoQuorum)
	}
	if man.Info.IsZero() {
		// Try to fetch the info, which tells the edge what repository the version came from.
		if info, err := s.config.Mirror.Open(ctx, r.Request, mv, artifact.Info); err == nil {
			info.Close()
			man.Info = info.Manifest.Info
		}
	}

	a := edge.Sums{Module: mv, Zip: man.ZipSum, Mod: man.ModSum}
	if !man.Info.IsZero() {
		a.Info, err = s.config.Replica.Catalog.Inline(ctx, man.Info.Digest)
	}
	return a, artifact.NotAbsent(err)
}

const (
	maxSkew = time.Minute
	// maxUseAge is the maximum age at which a reported download still marks its zip as recently
	// used. The limit is needed because an edge resends its whole ledger after a restart.
	maxUseAge = 7 * 24 * time.Hour
)

// receive stores a batch of ledger rows from an edge. It discards rows for modules that the edge
// may not read.
func (s *Server) receive(r request) (any, error) {
	var q edge.Batch
	if err := r.decode(&q); err != nil {
		return nil, err
	}
	if len(q.Rows) > edge.MaxRows || len(q.Refusals) > edge.MaxRefusals {
		return nil, artifact.BadRequest("want at most %d rows and %d refusals", edge.MaxRows, edge.MaxRefusals)
	}

	now := time.Now()
	skew := now.Sub(q.Now)
	if skew.Abs() < maxSkew {
		skew = 0
	}

	for _, refusal := range q.Refusals {
		refusal.Edge, refusal.Time = r.name(), earlier(refusal.Time.Add(skew), now).UTC()
		s.config.Recorder.Announce(refusal)
	}

	var rows []ledger.Row
	for _, row := range q.Rows {
		mv := module.Version{Path: row.Module, Version: row.Version}
		if module.CheckPath(mv.Path) != nil || row.Refused == "" && !artifact.IsCanonical(mv) {
			continue
		}

		_, err := s.config.Mirror.Guard().MayRead(r.Request, mv.Path)
		if errors.Is(err, artifact.ErrLogin) || errors.Is(err, artifact.ErrUnavailable) {
			// Fail the whole batch, so that the edge keeps the rows and sends them again.
			return nil, err
		}
		if err != nil {
			continue
		}

		row.Last = earlier(row.Last.Add(skew), now) // a row from the future would never expire
		row.First = earlier(row.First.Add(skew), row.Last)
		rows = append(rows, row)
		if row.Refused == "" && now.Sub(row.Last) < maxUseAge {
			// Track only stored zips, so that made-up versions cannot fill the bounded list of
			// requests.
			if man, err := s.config.Replica.Catalog.Manifest(r.Context(), mv); err == nil && !man.Zip.IsZero() {
				s.config.Requested(mv)
			}
		}
	}

	own := s.config.Recorder.Own()
	if own == nil {
		return struct{}{}, nil
	}
	return struct{}{}, own.Receive(r.Context(), r.name(), q.Instance, rows)
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
