package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// This file keeps a lagging node from serving requests under outdated access rules. A rule here is
// anything that decides whether a request is allowed: a token, the policy, or a removal.
//
// Every rule change adds a numbered row to the audit log, and each node's status includes the
// number of its latest change. For example, an operator revokes a token, which becomes row 42. A
// node with a full disk is stuck at row 41, but sees 42 in a peer's status. Its token checks then
// wait briefly for the change to be applied, and otherwise fail as unavailable.

// Rule is a category of access rules that operators can change.
type Rule int

// The kinds of rules.
const (
	NewTokens     Rule = iota
	RevokedTokens      // tokens that were revoked, rotated or restricted
	VersionRules       // the policy, version removals, and all other audited changes
)

var ruleNames = [...]string{"a new token", "the revocation of a token", "a change of the policy or the removals"}

// Rules holds, for each [Rule], the number of the audit row that last changed it. Row numbers are
// the same on all nodes, so they can be compared between nodes.
type Rules [len(ruleNames)]int64

// rulesOf computes the Rules from audit rows, which must be sorted oldest first.
func rulesOf(audit []catalog.Audit) (r Rules) {
	for i, a := range audit {
		// Rows before the first one have been pruned. Assume that they changed every kind of rule.
		if i == 0 {
			r = Rules{a.Number - 1, a.Number - 1, a.Number - 1}
		}
		switch {
		case a.Action == "token add":
			r[NewTokens] = a.Number
		case strings.HasPrefix(a.Action, "token "): // a token was revoked, rotated or lost rights
			r[RevokedTokens] = a.Number
		case a.Action == "waiver decline", a.Action == "view refused source": // these change no rule
		default:
			r[VersionRules] = a.Number
		}
	}
	return r
}

// last returns the number of the latest audit row that changed any rule.
func (r Rules) last() int64 { return slices.Max(r[:]) }

const (
	// ruleWait is how long requests wait for this node to apply a rule change that a peer has
	// reported.
	ruleWait = time.Second
	// ruleGrace is how long a node may be missing a rule change and still report itself as ready.
	ruleGrace = 3 * time.Second
	// ruleMemory is how long a peer's report of newer rules stays valid. It spans at least three
	// status polls.
	ruleMemory = 10 * time.Second
	// firstRound is the longest that client requests wait after startup for every peer to be polled
	// once.
	firstRound = 2 * time.Second
)

// Freshness finds out whether another node has newer rules than this one.
//
// A node can fall behind because its disk is full, hung or broken, because it is receiving a
// snapshot, or because it has a backlog. Freshness detects all these cases in the same way, since
// exchanging statuses needs neither Raft nor a disk. A node that hears from no peer keeps using its
// last rules, so that builds continue at a site that is cut off.
type Freshness struct {
	members *Members
	catalog Audited

	epoch atomic.Uint64
	// settled is true if the initial status polls are over and no peer has reported newer access
	// rules. Check can then return without locking.
	settled atomic.Bool

	mu sync.Mutex
	// applied is the Raft log index at which the own and rows fields were read from the catalog.
	// They are read again when the index changes. It is guarded by mu.
	applied uint64
	own     Rules                 // guarded by mu; this node's rules
	rows    int64                 // guarded by mu; the number of this node's last audit row
	ahead   map[string]newerRules // guarded by mu; peers with newer rules, by node id
	// began is when a client request first had to wait for the initial status polls. It is guarded
	// by mu.
	began time.Time
	asked bool // guarded by mu; whether the wait for the initial status polls is over
}

// Audited gives access to the audit log in this node's catalog. A replicate.Reader implements it.
type Audited interface {
	Applied(ctx context.Context) (uint64, error)
	Audits(ctx context.Context) ([]catalog.Audit, error)
	Wake() <-chan struct{}
}

// newerRules records that a peer has applied changes to the access rules that this node has not.
type newerRules struct {
	rules Rules
	heard time.Time
	// first is the audit row number of the latest rule change that the peer had applied when this
	// node fell behind.
	first int64
	since time.Time // when this node fell behind
}

// Rules returns the latest rule changes that this node has applied. If the catalog cannot be read,
// it returns the previous result. Catalog errors are reported elsewhere.
func (f *Freshness) Rules() Rules {
	own, _ := f.read()
	return own
}

// read returns the latest rule changes that this node has applied, and the number of the last row
// in its audit log. Use the row number to decide whether a peer is ahead. Comparing the rules would
// be wrong, because a peer on another release may count more kinds of rows as rule changes.
func (f *Freshness) read() (Rules, int64) {
	ctx := context.Background()
	applied, err := f.catalog.Applied(ctx)
	f.mu.Lock()
	own, rows, current := f.own, f.rows, applied == f.applied
	f.mu.Unlock()
	if err != nil || current {
		return own, rows
	}

	audit, err := f.catalog.Audits(ctx)
	if err != nil {
		return own, rows
	}
	own = rulesOf(audit)
	if len(audit) > 0 {
		rows = audit[len(audit)-1].Number
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if applied > f.applied {
		f.applied, f.own, f.rows = applied, own, rows
	}
	return f.own, f.rows
}

// observe checks whether a peer's status shows newer access rules than this node has, and records
// them if so.
func (f *Freshness) observe(s *Status) {
	_, own := f.read()

	f.mu.Lock()
	defer f.mu.Unlock()
	// The leader has the newest rules, so once it has reported there is no need to wait for the
	// other peers.
	f.asked = f.asked || s.ActiveLeader
	if s.Rules == nil || s.Rules.last() <= own {
		return
	}

	now := time.Now()
	a := f.ahead[s.ID]
	if a.first <= own || now.Sub(a.heard) > ruleMemory {
		a.first, a.since = s.Rules.last(), now
	}
	a.heard = now
	if s.Rules.last() > a.rules.last() { // statuses can arrive out of order
		a.rules = *s.Rules
	}

	if f.ahead == nil {
		f.ahead = map[string]newerRules{}
	}
	f.ahead[s.ID] = a
	f.settled.Store(false)
	f.epoch.Add(1)
}

// Epoch returns a counter that is incremented whenever a peer reports newer rules. When it changes,
// the caller must drop any cached access decisions.
func (f *Freshness) Epoch() uint64 { return f.epoch.Load() }

// Check fails with [artifact.ErrUnavailable] if a peer has applied a rule change of the given kind
// and this node has not. If the change was only just reported, Check first waits briefly for it.
func (f *Freshness) Check(ctx context.Context, kind Rule) error {
	if f.settled.Load() {
		return nil
	}
	if err := f.awaitFirstRound(ctx); err != nil {
		return err
	}

	for {
		applied := f.catalog.Wake()
		since, lacks := f.lacks(kind)
		if !lacks {
			return nil
		}

		left := ruleWait - time.Since(since)
		if left <= 0 {
			return outdated(kind)
		}
		select {
		case <-applied:
		case <-time.After(left):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Err returns an error if this node has been missing a rule change for at least ruleGrace. It does
// not block.
func (f *Freshness) Err() error {
	if f.settled.Load() {
		return nil
	}
	for _, kind := range []Rule{RevokedTokens, VersionRules, NewTokens} {
		if since, lacks := f.lacks(kind); lacks && time.Since(since) >= ruleGrace {
			return outdated(kind)
		}
	}
	return nil
}

func outdated(kind Rule) error {
	return outdatedError{fmt.Errorf("this node has not applied %s that other nodes have; use another node, and see modmirror cluster status: %w",
		ruleNames[kind], artifact.ErrUnavailable)}
}

type outdatedError struct{ error }

func (e outdatedError) Unwrap() error { return e.error }

// Outdated marks the error as caused by a missing rule change, which may have revoked the client's
// token.
func (outdatedError) Outdated() {}

// lacks reports whether a peer has applied a rule change of the given kind that this node has not,
// and when this node fell behind.
func (f *Freshness) lacks(kind Rule) (since time.Time, lacks bool) {
	_, own := f.read()

	f.mu.Lock()
	defer f.mu.Unlock()
	for id, a := range f.ahead {
		switch {
		case a.rules.last() <= own || time.Since(a.heard) > ruleMemory:
			delete(f.ahead, id)
		case a.rules[kind] > own && (!lacks || a.since.Before(since)):
			since, lacks = a.since, true
		}
	}
	f.settled.Store(f.asked && len(f.ahead) == 0)
	return since, lacks
}

// awaitFirstRound waits for the initial status polls after startup. Without it, the node could
// serve requests under rules that changed while it was down.
func (f *Freshness) awaitFirstRound(ctx context.Context) error {
	for !f.firstRoundIsOver() {
		if !artifact.Sleep(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

func (f *Freshness) firstRoundIsOver() bool {
	all := f.members.allAsked()

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.began.IsZero() {
		f.began = time.Now()
	}
	f.asked = f.asked || all || time.Since(f.began) > firstRound
	return f.asked
}
