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

// Rule is a kind of rule that operators change.
type Rule int

// The kinds of rules.
const (
	NewTokens     Rule = iota
	RevokedTokens      // every token check depends on these
	VersionRules       // policy, removals, and all other audited changes
)

var ruleNames = [...]string{"a new token", "the revocation of a token", "a change of the policy or the removals"}

// Rules has the number of the last audit row for each [Rule]. Each change of a rule is a row of
// the audit, and all nodes number these rows alike.
type Rules [len(ruleNames)]int64

// rulesOf returns the Rules of an audit, oldest row first.
func rulesOf(audit []catalog.Audit) (r Rules) {
	for i, a := range audit {
		if i == 0 { // older rows were pruned, and can be of any kind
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

// last returns the number of the last row of the audit that changed a rule.
func (r Rules) last() int64 { return slices.Max(r[:]) }

const (
	// ruleWait is how long a request waits for a rule that is on its way to this node.
	ruleWait = time.Second
	// ruleGrace is how long a node may lack a rule and stay ready.
	ruleGrace = 3 * time.Second
	// ruleMemory is how long a peer's report counts. It outlasts three rounds of status requests.
	ruleMemory = 10 * time.Second
	// firstRound is how long client requests wait after a start, until each peer was asked for its
	// status once.
	firstRound = 2 * time.Second
)

// Freshness finds out whether another node has newer rules than this one.
//
// A node does not apply its log while its disk is full, hangs or has failed, while it receives a
// snapshot, and while it works through a backlog. All these states look alike here, because the
// statuses that nodes exchange need neither Raft nor a disk. A node that hears no other node keeps
// its last rules, so that builds go on at a site that is cut off.
type Freshness struct {
	members *Members
	catalog Audited

	epoch   atomic.Uint64
	settled atomic.Bool // all peers were asked for their status, and none has newer rules

	mu      sync.Mutex
	applied uint64                // guarded by mu; the log index at which own was read
	own     Rules                 // guarded by mu
	rows    int64                 // guarded by mu; the number of the last audit row at applied
	ahead   map[string]newerRules // guarded by mu; by the id of the node
	began   time.Time             // guarded by mu; time of the first request
	asked   bool                  // guarded by mu; the first round is over
}

// Audited is the catalog of this node. A replicate.Reader implements it.
type Audited interface {
	Applied(ctx context.Context) (uint64, error)
	Audits(ctx context.Context) ([]catalog.Audit, error)
	Wake() <-chan struct{}
}

// newerRules is the report of a peer that has newer rules.
type newerRules struct {
	rules Rules
	heard time.Time
	first int64     // the peer's last audit row when this node fell behind
	since time.Time // when this node fell behind
}

// Rules returns how new the rules of this node are. If the catalog cannot be read, it returns the
// last result: the catalog reports its own damage.
func (f *Freshness) Rules() Rules {
	own, _ := f.read()
	return own
}

// read returns the rules of this node, and the number of its last audit row. The reports of peers
// are compared with that number, because another release may count more kinds of rows as rules.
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

// observe records the rules in a peer's status.
func (f *Freshness) observe(s *Status) {
	_, own := f.read()

	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked = f.asked || s.ActiveLeader // no node knows more than the leader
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

// Epoch returns a number that rises whenever a peer reports newer rules. The caller must then drop
// its cached decisions.
func (f *Freshness) Epoch() uint64 { return f.epoch.Load() }

// Check returns an error that matches [artifact.ErrUnavailable] if this node lacks a change of a
// kind of rule. It waits briefly for a change that it has just heard of.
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

// Err returns an error if this node has lacked any rule for some seconds. It does not wait.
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

// lacks reports whether another node has a newer rule of a kind, and since when that node is ahead.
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

// awaitFirstRound keeps a node that has just started from answering by the rules of its last run.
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
