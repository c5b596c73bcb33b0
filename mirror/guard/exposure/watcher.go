// Package exposure tells the operator when a new advisory affects versions that clients have
// downloaded.
//
// The leader joins the policy's feeds with the ledgers of all nodes, and sends an [Event] for each
// advisory and module. The catalog records what the cluster has seen and reported (marks.go).
//
// Promises:
//
//   - An event is committed before it is sent, so no restart and no other leader repeats it. A crash
//     between these two steps loses the event, but not the alert about malware.
//   - An event that no receiver accepts is sent again.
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

// Config configures a [Watcher]. All fields are required.
type Config struct {
	Node    string
	Catalog Catalog
	Policy  func(context.Context) (*policy.Policy, error)
	Feeds   *advisory.Feeds
	// IsActive reports whether this node is the one that reports.
	IsActive func() bool
	// Sync waits until this node has applied all commits.
	Sync func(context.Context) error
	// Downloads returns the downloads from all nodes of the versions that keep accepts. keep gets a
	// version and all its names, and is never called concurrently.
	Downloads func(ctx context.Context, keep func(module.Version, []module.Version) bool) (ledger.Answer, error)
	IsPrivate func(modulePath string) bool
	// Send fails if there are receivers, and none of them accepts the event.
	Send func(context.Context, Event) error
	Log  *slog.Logger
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

	marks, err := w.config.Catalog.Marks(ctx, []string{loadedMark(rule), summaryMark(rule)})
	if err != nil {
		return nil, err
	}
	isFirstLoad, needsSummary := marks[loadedMark(rule)].IsZero(), marks[summaryMark(rule)].IsZero()

	ages, err := w.markSeen(ctx, rule, feed, isFirstLoad)
	if err != nil {
		return nil, err
	}
	found, err := w.search(ctx, rule, func(a *advisory.Advisory) bool {
		return needsSummary || a.Malicious || ages[a.ID] < newFor+listedFor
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
	if needsSummary {
		err = w.sendOnce(ctx, w.summary(found), []string{summaryMark(rule)})
	}
	if err == nil {
		err = w.report(ctx, found, ages)
	}

	notices, readErr := w.notices(ctx, found.exposures)
	return notices, errors.Join(err, readErr)
}

// report sends an event for each exposure to malware or a new advisory, unless that was done before.
func (w *Watcher) report(ctx context.Context, found searchResult, ages map[string]time.Duration) error {
	for _, x := range found.exposures {
		if !x.advisory.Malicious && ages[x.advisory.ID] >= newFor {
			continue
		}

		rest, err := w.unreported(ctx, x)
		if err == nil && len(rest.rows) > 0 {
			err = w.sendOnce(ctx, w.event(rest, found.incomplete), rest.marks())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sendOnce sends an event if it can claim the marks, and releases them if the event is not delivered.
func (w *Watcher) sendOnce(ctx context.Context, e Event, marks []string) error {
	if err := w.config.Catalog.Claim(ctx, marks, time.Now()); err != nil {
		return err
	}

	err := w.config.Send(ctx, e)
	if err == nil {
		w.config.Log.Info("advisory event", "text", e.Text)
		return nil
	}

	const releaseTimeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	return errors.Join(err, w.config.Catalog.Unmark(ctx, marks))
}
