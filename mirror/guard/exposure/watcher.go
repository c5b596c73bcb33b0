// Package exposure tells the operator when a new advisory affects versions that clients have
// downloaded.
//
// The leader joins the policy's feeds with the ledgers of all nodes, and sends an [Event] for each
// advisory and module. The catalog records what the cluster has seen and reported (marks.go).
//
// Promises:
//
//   - An event stays pending in the catalog until each receiver has accepted it (delivery.go). So a
//     restart or a new leader continues the delivery.
//   - A receiver gets an event twice only if its acceptance was not committed.
//   - The first load of a feed, or a new threshold, gives one summary.
//   - An event names no private module.
package exposure

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/policy"
)

const (
	// newFor is how long an advisory counts as new. The ledger of a node or edge may be unreachable
	// when it arrives.
	newFor       = 24 * time.Hour
	pollEvery    = time.Second // for changes of the feeds, the policy and the leader
	recheckEvery = 10 * time.Minute
	retryAfter   = time.Minute
)

// Config configures a [Watcher]. All fields are required, except Receivers.
type Config struct {
	Node    string
	Catalog Catalog
	Policy  func(context.Context) (*policy.Policy, error)
	Feeds   *advisory.Feeds
	// IsActive reports whether this node is the one that reports.
	IsActive func() bool
	// Sync waits until this node has applied all commits.
	Sync func(context.Context) error
	// Downloads returns the downloads from all nodes of the versions that keep accepts. keep gets
	// only versions that count as downloaded, with all their names. It is never called concurrently.
	Downloads func(ctx context.Context, keep func(module.Version, []module.Version) bool) (ledger.Answer, error)
	IsPrivate func(modulePath string) bool
	Receivers []Receiver
	Log       *slog.Logger
}

// Watcher reports the downloaded versions that new advisories affect.
type Watcher struct {
	config Config
	recent atomic.Pointer[[]Notice]
}

// NewWatcher returns a Watcher. The caller must call [Watcher.Run].
func NewWatcher(c Config) *Watcher { return &Watcher{config: c} }

// Run checks the ledgers after each change of the policy or a feed, and from time to time.
func (w *Watcher) Run(ctx context.Context) {
	var (
		lastRules *policy.Policy
		lastFeeds uint64
		due       time.Time
	)
	for task.Sleep(ctx, pollEvery) {
		if !w.config.IsActive() {
			due = time.Time{}
			w.recent.Store(nil)
			continue
		}

		rules, _ := w.config.Policy(ctx) // the error is reported as a problem of the node
		feeds := w.config.Feeds.Changes()
		if rules == lastRules && feeds == lastFeeds && time.Now().Before(due) {
			continue
		}

		lastRules, lastFeeds, due = rules, feeds, time.Now().Add(recheckEvery)
		var recent []Notice
		for _, rule := range rules.AdvisoryRules() {
			notices, err := w.check(ctx, rule)
			recent = append(recent, notices...)
			if err != nil && ctx.Err() == nil {
				w.config.Log.Warn("cannot report new advisories; retrying in a minute", "err", err)
				due = time.Now().Add(retryAfter)
			}
		}
		w.recent.Store(new(Combine(recent)))
	}
}

// check sends the events that are due for one rule. It returns notices even if that fails.
func (w *Watcher) check(ctx context.Context, rule policy.AdvisoryRule) ([]Notice, error) {
	feed := w.config.Feeds.Index(rule.Source())
	if feed == nil {
		return nil, nil
	}
	if err := w.config.Sync(ctx); err != nil {
		return nil, err
	}

	marks, err := w.config.Catalog.Marks(ctx, []string{loadedMark(rule), summaryMark(rule), pendingSummaryMark(rule)})
	if err != nil {
		return nil, err
	}
	isFirstLoad, needsSummary := marks[loadedMark(rule)].IsZero(), marks[summaryMark(rule)].IsZero()
	wantsAll := needsSummary || !marks[pendingSummaryMark(rule)].IsZero()

	ages, err := w.markSeen(ctx, rule, feed, isFirstLoad)
	if err != nil {
		return nil, err
	}
	found, err := w.search(ctx, rule, func(a *advisory.Advisory) bool {
		return wantsAll || a.Malicious || ages[a.ID] < newFor+listedFor
	})
	if err != nil {
		return nil, err
	}
	if err := w.raiseAlert(ctx, found.exposures); err != nil {
		return nil, err
	}

	if isFirstLoad {
		if err := w.markLoaded(ctx, rule, found.exposures); err != nil {
			return nil, err
		}
	}

	summary := message{
		pending: []string{pendingSummaryMark(rule)},
		event:   func([]string) Event { return w.summary(found) },
	}
	if needsSummary {
		err = w.announce(ctx, []string{summaryMark(rule)}, summary)
	}
	if err == nil {
		err = w.report(ctx, found, ages)
	}

	messages := []message{summary}
	for _, x := range found.exposures {
		messages = append(messages, w.messageOf(x, found.incomplete))
	}
	err = errors.Join(err, w.deliver(ctx, messages))

	notices, readErr := w.notices(ctx, found.exposures)
	return notices, errors.Join(err, readErr)
}

// report announces each exposure to malware or a new advisory, unless that was done before.
func (w *Watcher) report(ctx context.Context, found searchResult, ages map[string]time.Duration) error {
	for _, x := range found.exposures {
		if !x.advisory.Malicious && ages[x.advisory.ID] >= newFor {
			continue
		}

		rest, err := w.unreported(ctx, x)
		if err == nil && len(rest.rows) > 0 {
			err = w.announce(ctx, rest.marks(), w.messageOf(rest, found.incomplete))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
