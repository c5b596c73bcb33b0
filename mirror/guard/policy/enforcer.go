package policy

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Catalog is this node's copy of the replicated state. Its methods must not use the network.
type Catalog interface {
	// Epoch returns a counter that increases whenever the policy changes. It must not block.
	Epoch() uint64
	// Policy returns the given version of the policy, where 0 means the current one. It returns the
	// zero value if there is no policy.
	Policy(ctx context.Context, version int64) (artifact.Policy, error)
	// DatedHead returns the size and time of the first timestamped tree head of db that contains
	// the given record. It returns zero values if there is none.
	DatedHead(ctx context.Context, db string, id int64) (int64, time.Time, error)
	// ActualTime returns the time from which the age of a timestamp in the future counts, or now if
	// that is not known yet.
	ActualTime(ctx context.Context, stamp, now time.Time) (time.Time, error)
	// LastDrop returns the sequence number of the catalog change that last evicted or removed the
	// version's zip, or 0 if that never happened. erase reports whether nodes must still delete
	// their copies.
	LastDrop(ctx context.Context, m module.Version) (seq int64, erase bool, err error)
}

// Enforcer tracks the policy in force on this node. A nil Enforcer has no policy.
type Enforcer struct {
	Facts
	Catalog Catalog
	// SetFeeds is called with the advisory feeds of each newly loaded policy. It must not block.
	SetFeeds func(sources []string)
	// FeedChanges returns a counter that increases whenever the advisories returned by Match
	// change. It must not block.
	FeedChanges func() uint64

	mu     sync.Mutex // held while a policy is being loaded
	cached atomic.Pointer[loadResult]
	trial  *Policy // if set, used instead of the policy in the catalog
}

// Trial returns a separate Enforcer for a dry run with the given rules and facts. The policy in
// force is not affected.
func (e *Enforcer) Trial(rules *Policy, facts Facts) *Enforcer {
	return &Enforcer{Facts: facts, Catalog: e.Catalog, FeedChanges: func() uint64 { return 0 }, trial: rules}
}

// loadResult is the cached result of reading and parsing the policy in the catalog.
type loadResult struct {
	contact string
	epoch   uint64 // the result of Catalog.Epoch before the policy was read
	version int64
	// text is compared to detect changes. On a mirror that takes its policy from a centre, the text
	// can change while the version number stays the same.
	text   string
	policy *Policy
	err    error
}

// Epoch returns a counter that increases whenever an allowed version may have become refused. It
// does not increase when a waiver expires.
func (e *Enforcer) Epoch() uint64 {
	if e == nil {
		return 0
	}
	return e.Catalog.Epoch() + e.FeedChanges()
}

// Current returns the newest policy that this node has applied. It is nil if there are no rules and
// no waivers.
func (e *Enforcer) Current(ctx context.Context) (*Policy, error) {
	if e == nil {
		return nil, nil
	}
	if l := e.cached.Load(); l != nil && l.epoch == e.Catalog.Epoch() {
		return l.policy, l.err
	}
	if e.trial != nil {
		return e.trial, nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	epoch := e.Catalog.Epoch()
	const currentVersion = 0
	stored, err := e.Catalog.Policy(ctx, currentVersion)
	if err != nil {
		return nil, artifact.NotAbsent(fmt.Errorf("read the policy: %w", err))
	}

	l := &loadResult{epoch: epoch, version: stored.Version, text: stored.Text}
	if last := e.cached.Load(); last != nil && last.version == l.version && last.text == l.text {
		l.policy, l.contact, l.err = last.policy, last.contact, last.err
	} else if l.version > 0 {
		l.policy, l.contact, l.err = e.load(stored)
	}

	e.cached.Store(l)
	return l.policy, l.err
}

func (e *Enforcer) load(stored artifact.Policy) (_ *Policy, contact string, _ error) {
	p, err := ParseStored(stored.Text)
	// Do not wrap the parse error, because it may mention a private module.
	if err != nil || len(p.rules) != len(stored.Rules) {
		return nil, "", fmt.Errorf("this node cannot parse policy %d; upgrade it: %w",
			stored.Version, artifact.ErrUnavailable)
	}

	p.version = stored.Version
	for i, r := range p.rules {
		r.since = stored.Rules[i].Since
	}

	e.SetFeeds(p.Feeds())
	// A policy that has only waivers is not empty, because a waiver can override an upstream
	// malware block.
	if len(p.rules) == 0 && len(p.waivers) == 0 {
		return nil, p.contact, nil
	}
	return p, p.contact, nil
}

// Contact returns the top-level "contact" of the policy that was last loaded, also if it has no rules.
func (e *Enforcer) Contact() string {
	if e == nil {
		return ""
	}
	if l := e.cached.Load(); l != nil {
		return l.contact
	}
	return ""
}

// Version returns the version of the policy in force, or 0 if there is none.
func (e *Enforcer) Version() int64 {
	if l := e.cached.Load(); l != nil && l.err == nil {
		return l.version
	}
	return 0
}

// IsText reports whether the policy in force has this text.
func (e *Enforcer) IsText(text string) bool {
	// Make sure that the latest policy is loaded. Ignore errors, which client requests will report.
	_, _ = e.Current(context.Background())
	l := e.cached.Load()
	return l != nil && l.text == text
}

// Run loads each new policy until ctx is done, so that its advisory feeds are fetched before a
// client request needs them. The wake function must return a channel that is closed at the next
// change to the catalog.
func (e *Enforcer) Run(ctx context.Context, wake func() <-chan struct{}) {
	for {
		changed := wake()
		_, _ = e.Current(ctx) // any error is reported by client requests

		if !task.Await(ctx, changed) {
			return
		}
	}
}
