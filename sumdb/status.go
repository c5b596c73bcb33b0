package sumdb

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"golang.org/x/mod/sumdb/tlog"
)

// Status is the state of a database, for operators.
type Status struct {
	Name, Key    string
	Size         int64     // records in the newest committed head; 0: there is none
	Root         tlog.Hash // the root hash of the newest committed head
	Anchor, Deep int64     // sizes of the anchor and the deep anchor; 0: there is none
	Checked      time.Time // when a source last confirmed the head, since Open; zero: never
	Forked       bool      // frozen by a fork
	Offline      bool      // no source is asked
	Ahead        int64     // size of the newest pending head; 0: there is none
	Follow       FollowStatus
	Sources      []SourceStatus
	Peers        []SourceStatus
}

// SourceStatus is the health of one source.
type SourceStatus struct {
	Name      string
	Proxy     bool  // the source is a proxy, so it is asked for /supported
	Usable    bool  // the database itself, or a proxy that recently confirmed /supported
	LastError error // nil: none since Open
	LastAt    time.Time
	Refused   int64 // number of tile reads that failed verification
}

func (s *source) status() SourceStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return SourceStatus{
		Name: s.String(), Proxy: s.proxy, Usable: !s.proxy || s.usable,
		LastError: s.lastErr, LastAt: s.lastErrAt, Refused: s.refused,
	}
}

// Status returns the state of db. Errors come from the catalog.
func (db *DB) Status(ctx context.Context) (Status, error) {
	s := Status{Name: db.name, Key: db.Key, Offline: db.Offline}
	if at := db.advancer.checked.Load(); at != 0 {
		s.Checked = time.Unix(0, at)
	}

	for _, src := range db.sources.list {
		s.Sources = append(s.Sources, src.status())
	}
	for _, p := range db.sources.peers() {
		s.Peers = append(s.Peers, p.status())
	}
	s.Follow = db.progress.status()

	if err := db.Frozen(ctx); errors.Is(err, errFrozen) {
		s.Forked = true
	} else if err != nil {
		return s, err
	}

	now, err := db.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return s, err
	}

	s.Size, s.Root = now.N, now.Hash
	if h, ok := db.pending.above(now.N, false); ok {
		s.Ahead = h.N
	}
	if a, err := db.anchor(ctx, now, anchorBits); err == nil {
		s.Anchor = a.N
	}
	if a, err := db.anchor(ctx, now, deepBits); err == nil {
		s.Deep = a.N
	}
	return s, nil
}
