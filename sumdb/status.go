package sumdb

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/tlog"
)

// Status is the state of a database, for operators.
type Status struct {
	Name, Key string
	Size      int64     // size of the newest committed tree, or 0 if there is none
	Root      tlog.Hash // the root hash of the newest committed head
	// Anchor and Deep are the sizes of the two older heads that are preferred in lookup responses,
	// or 0 if there is no such head. See "Anchors" in the package comment.
	Anchor, Deep int64
	// Checked is when a source last confirmed the committed head. It is zero if none has since the
	// DB was opened.
	Checked time.Time
	Forked  bool // whether a fork has stopped the verification of new records
	Offline bool // see [Config.Offline]
	Follow  FollowStatus
	Sources []SourceStatus
	Peers   []SourceStatus
}

// SourceStatus is the health of one source.
type SourceStatus struct {
	Name string
	// Usable is false for a proxy that has not recently confirmed, through /supported, that it
	// serves the database. It is true for all other sources.
	Usable    bool
	LastError error // nil if the source has not failed since the DB was opened
	LastAt    time.Time
	Refused   int64 // number of tile reads that failed verification
	// FailingSince is when requests began to fail. It is zero if the last one got a response.
	FailingSince time.Time
}

func (s *source) status() SourceStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return SourceStatus{
		Name:         s.String(),
		Usable:       !s.proxy || s.usable,
		LastError:    s.lastErr,
		LastAt:       s.lastErrAt,
		Refused:      s.badTileReads,
		FailingSince: s.failingSince,
	}
}

// Status returns the state of db. It fails only if the catalog cannot be read.
func (db *DB) Status(ctx context.Context) (Status, error) {
	s := Status{Name: db.name, Key: db.config.Key, Offline: db.config.Offline}
	if at := db.advancer.confirmedAt.Load(); at != nil {
		s.Checked = *at
	}

	for _, src := range db.sources.upstreams {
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

	current, err := db.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return s, err
	}

	s.Size, s.Root = current.N, current.Hash
	if a, err := db.history.anchor(ctx, current, anchorBits); err == nil {
		s.Anchor = a.N
	}
	if a, err := db.history.anchor(ctx, current, deepBits); err == nil {
		s.Deep = a.N
	}
	return s, nil
}

// FollowStatus reports this node's progress in storing the tiles of committed records.
type FollowStatus struct {
	// Next is the sequence number of the next catalog change to process. The tiles for all earlier
	// changes are stored, except for those counted in Gaps.
	Next   int64
	Behind int64 // number of catalog changes whose tiles are not stored yet
	Gaps   int   // number of records and heads whose tiles could not be fetched
	Size   int64 // size of the tree for which the tiles are stored
	Err    error // the error from the last attempt to fetch tiles, or nil
}

// followProgress publishes the status of the [tileFollower] to other goroutines.
type followProgress struct {
	mu   sync.Mutex
	last FollowStatus // guarded by mu
	end  int64        // guarded by mu; Seq after the last known change
}

func (p *followProgress) status() FollowStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.last
	s.Behind = max(p.end-s.Next, 0) + int64(s.Gaps)
	return s
}

func (p *followProgress) setEnd(end int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end = end
}

// set records how far f has got in storing tiles, and its most recent error, for [DB.Status] to
// report.
func (p *followProgress) set(f *tileFollower, err error) {
	p.mu.Lock()
	p.last = FollowStatus{Next: f.next, Gaps: len(f.recordGaps) + len(f.headGaps), Size: f.tree.N, Err: err}
	p.mu.Unlock()
	f.metrics.behind.Set(float64(p.status().Behind))
}

// LacksSecondSignature reports whether the newest committed head lacks a signature that the go
// command requires. It is false if there is no head, or the catalog cannot be read.
func (db *DB) LacksSecondSignature(ctx context.Context) bool {
	current, err := db.history.committed(ctx)
	return err == nil && db.history.lacksSecond(current)
}

// Size returns the number of records in the newest committed head, or 0 if there is none.
func (db *DB) Size(ctx context.Context) (int64, error) {
	current, err := db.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return current.N, err
}
