package health

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// OwnSumDB is the cluster's own checksum database.
type OwnSumDB interface {
	// GOSUMDB returns the GOSUMDB setting for new clients, or "" if the cluster has no active
	// checksum database.
	GOSUMDB(ctx context.Context) string
}

// Blockage tracks how long a node has been unable to commit new versions, for lack of a quorum or of
// disk space. Lists omit such versions only after the retry window.
type Blockage struct {
	// QuorumLost returns when this node lost contact with the quorum, or the zero time.
	QuorumLost func() time.Time
	// Starved returns an error while this node cannot receive commits, because its disk is too full
	// even for the Raft log, or because it has no contact with a leader.
	Starved    func() error
	CheckSpace func(need int64) error // with 0, returns an error if the disk is full
	Window     time.Duration          // the retry window
	OwnSumDB   OwnSumDB               // nil if the cluster runs no checksum database

	mu          sync.Mutex // guards the fields below
	first, last time.Time  // when the current blockage was first and last observed
}

// Since returns when the blockage began, or the zero time if there is none.
func (b *Blockage) Since() time.Time {
	const forgetAfter = 10 * time.Minute // without an observation, the blockage may have ended
	lost := b.QuorumLost()
	err := cmp.Or(b.Starved(), b.CheckSpace(0))
	now := time.Now()

	b.mu.Lock()
	defer b.mu.Unlock()
	if !lost.IsZero() || err == nil {
		b.last = time.Time{}
		return lost
	}

	if now.Sub(b.last) > forgetAfter {
		b.first = now
	}
	b.last = now
	return b.first
}

// SumDBIsReadOnly reports whether the cluster runs a checksum database to which this node has been
// unable to add records for the whole retry window.
func (b *Blockage) SumDBIsReadOnly(ctx context.Context) bool {
	if since := b.Since(); since.IsZero() || time.Since(since) < b.Window {
		return false
	}
	return b.OwnSumDB != nil && b.OwnSumDB.GOSUMDB(ctx) != "" && b.Starved() != nil
}
