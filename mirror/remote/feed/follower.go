package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// Target is the mirror that is kept up to date.
type Target interface {
	// Acquire fetches and verifies an artifact. It returns nil once the artifact is durably
	// published here. The error matches [artifact.ErrVerification], ErrConflict or ErrMalformed for
	// invalid content, [io/fs.ErrNotExist] if the source lacks it, and [artifact.ErrPolicy] if the
	// target's rules exclude it. Any other error is temporary.
	Acquire(ctx context.Context, mv module.Version, k artifact.Kind) error
}

// Cluster provides information about the cluster that the versions are copied into.
type Cluster interface {
	// ID returns the cluster's id, or "" if it is not known yet. The follower does not start until
	// it is known.
	ID() string
	// ShouldFollow reports whether this node should follow the feed on behalf of its cluster.
	ShouldFollow() bool
	// Claims returns each peer's last report of how far the feed has been copied.
	Claims() []Claim
	// PolicyVersion returns the version of the cluster's policy, or 0 if it has none.
	PolicyVersion(context.Context) int64
}

// Config configures a [Follower]. Source, Target, Dir and Cluster are required.
type Config struct {
	Source   Source
	Target   Target
	Cluster  Cluster
	Dir      string // the data directory, for feed.json
	Parallel int    // maximum entries copied concurrently; default 16
	Zips     int    // maximum concurrent zip downloads; defaults to Parallel
	Private  bool   // also copy the private modules that Source lets this mirror read
	// Once makes Run return after every entry has been copied or has failed, instead of waiting for
	// new entries.
	Once bool
	// RetryFor is how long to keep retrying an entry after a temporary error. It applies only if
	// Once is set.
	RetryFor time.Duration

	Log     *slog.Logger          // if nil, nothing is logged
	Metrics prometheus.Registerer // may be nil
}

const (
	pollWait         = 25 * time.Second       // long-poll duration at the end of the feed
	pollEvery        = 5 * time.Second        // pause after an empty page, if the source does not long-poll
	leaderCheckEvery = 500 * time.Millisecond // how often Cluster.ShouldFollow is called
	saveEvery        = time.Second
	firstBackoff     = time.Second
	maxBackoff       = time.Minute
	// outageThreshold is the number of consecutive failed entries after which the follower assumes
	// an outage and abandons the current page.
	outageThreshold = 8
	// shrinkGrace is how long the source's feed may end before our cursor, as it does on a lagging
	// node. After that, the source is assumed to have lost entries, and the cursor is rewound.
	shrinkGrace = 5 * time.Minute
	logEvery    = time.Minute // interval of progress lines in the log
	maxRetries  = 10_000      // capacity of the retry list
)

// Values for the force argument of [Follower.save] and [Follower.logProgress].
const (
	immediately = true
	rateLimited = false
)

// Follower keeps a target up to date with a feed. It reads one page at a time, and acquires several
// entries concurrently. The cursor is the timestamp of the first unfinished entry. It is saved to
// disk along with the failed entries, and advances past an entry only once that entry is stored,
// excluded or queued for a retry. After a crash, the follower repeats the entries since the last
// save.
//
// Two more goroutines handle entries that the cursor has passed. One retries the failed entries
// (retry.go). The other runs rechecks, which reread old entries to find versions that have become
// available (recheck.go).
//
// In a cluster, only the Raft leader reads the feed. The other nodes save its progress
// ([Follower.Claim]), so a new leader resumes there or slightly earlier. Entries that it reads
// again are already stored.
type Follower struct {
	config     Config
	log        *slog.Logger
	metrics    *metrics
	entrySlots task.Semaphore // limits how many entries are copied at once, including by rechecks
	zipSlots   task.Semaphore // limits concurrent zip downloads
	root       *os.Root

	failures   int           // consecutive failed entries; used only by copyPage
	maxRetries int           // maximum length of the retry list
	minPause   time.Duration // shortest pause between two periodic rechecks

	saveMu sync.Mutex // serializes writes of the state file

	mu    sync.Mutex // guards the fields below
	state state
	// leading is true while this node is the one that follows the feed for the cluster. Otherwise
	// the state field may be out of date.
	leading bool
	failing bool // whether the last attempt to copy a page made no progress
	dirty   bool // whether state has unsaved changes
	savedAt time.Time
	status  Status
	recheck recheckState
	// shrunkAt is when the source first reported that its feed ends before our cursor, or zero if
	// it does not; see shrinkGrace.
	shrunkAt      time.Time
	loggedAt      time.Time // when the progress was last logged
	loggedEntries int       // the value of status.Entries at loggedAt
}

// New returns a Follower. It does no work until Run is called.
func New(c Config) (*Follower, error) {
	if c.Source == nil || c.Target == nil || c.Dir == "" || c.Cluster == nil {
		return nil, errors.New("feed: Source, Target, Dir and Cluster are needed")
	}

	if c.Parallel <= 0 {
		c.Parallel = 16
	}
	if c.Zips <= 0 || c.Zips > c.Parallel {
		c.Zips = c.Parallel
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))

	f := &Follower{
		config:     c,
		log:        c.Log,
		entrySlots: make(task.Semaphore, c.Parallel),
		zipSlots:   make(task.Semaphore, c.Zips),
		maxRetries: maxRetries,
		minPause:   minRecheckPause,
	}
	f.status = Status{Source: c.Source.String(), State: StateWaiting, Behind: -1}
	f.metrics = newMetrics(c.Metrics, f)
	return f, nil
}

// Run follows the feed until ctx is done. With [Config.Once], it returns at the end of the feed.
func (f *Follower) Run(ctx context.Context) (err error) {
	if f.root, err = os.OpenRoot(f.config.Dir); err != nil {
		return fmt.Errorf("follow: %w", err)
	}
	defer f.root.Close()

	for ctx.Err() == nil {
		if !f.config.Cluster.ShouldFollow() || f.config.Cluster.ID() == "" {
			f.updateStatus(func(s *Status) { s.State = StateWaiting })
			if f.config.Cluster.ID() != "" {
				f.saveClaims()
			}
			task.Sleep(ctx, leaderCheckEvery)
			continue
		}

		if done, err := f.followWhileLeader(ctx); done || err != nil {
			return err
		}
	}
	return nil
}

// followWhileLeader follows the feed for as long as this node is responsible for it. With
// [Config.Once], done is true if it reached the end of the feed.
func (f *Follower) followWhileLeader(ctx context.Context) (done bool, err error) {
	s, err := loadState(f.root, f.config.Source.String(), f.config.Cluster.ID())
	if err != nil {
		f.log.Warn("the saved cursor is unusable; the feed is read from the beginning", "file", StateName, "err", err)
	}
	adopted := s.applyClaims(f.config.Cluster.Claims())
	policy := f.config.Cluster.PolicyVersion(ctx)

	f.mu.Lock()
	f.state = s
	f.dirty = adopted
	f.leading = true
	f.recheck = recheckState{
		urgent:       s.Feed != "" && !s.Since.IsZero(),
		targetPolicy: policy,
		endedAt:      time.Now(),
	}
	f.copyStateToStatus()
	f.mu.Unlock()

	f.log.Info("following a feed",
		"source", f.config.Source.String(), "feed", s.Feed, "since", DisplayTime(s.Since), "owed", len(s.Retries))

	ctx, cancel := context.WithCancel(ctx)
	var background sync.WaitGroup
	background.Go(func() {
		// Stop all work when another node takes over.
		for f.config.Cluster.ShouldFollow() && task.Sleep(ctx, leaderCheckEvery) {
		}
		cancel()
	})
	background.Go(func() { f.runRetries(ctx) })
	background.Go(func() { f.runRechecks(ctx) })

	done, err = f.copyPages(ctx)
	cancel()
	background.Wait()

	f.save(immediately)
	f.updateStatus(func(*Status) {
		f.leading, f.failing = false, false
		f.recheck = recheckState{}
	})
	return done, err
}

// copyPages reads the feed page by page and copies the listed versions, until ctx is done. With
// [Config.Once], it returns once it has copied the last page and retried the failed entries.
func (f *Follower) copyPages(ctx context.Context) (done bool, err error) {
	failures := 0  // consecutive pages that could not be read or copied
	atEnd := false // whether the last page was the end of the feed
	for ctx.Err() == nil {
		if !f.canAddRetry() {
			if f.config.Once && f.retriesExhausted() {
				return f.finishOnce(ctx)
			}
			f.updateStatus(func(s *Status) {
				s.State = fmt.Sprintf("waiting: %d versions could not be fetched, and the retry list is full",
					f.maxRetries)
				f.failing = true
			})
			task.Sleep(ctx, saveEvery)
			continue
		}

		begin := time.Now()
		p, err := f.readNextPage(ctx, atEnd)
		took := time.Since(begin)
		if err == nil {
			f.recordSourcePolicy(p)
			err = f.copyPage(ctx, p)
			// If the source's policy changed during the copy, a recheck of the feed may have
			// started that does not include this page. Recording the page's older policy version
			// again schedules another recheck in that case.
			f.recordSourcePolicy(p)
		}
		if ctx.Err() != nil {
			break
		}

		if err != nil {
			failures++
			if f.config.Once && failures >= onceFailures {
				return false, fmt.Errorf("follow %s: %w", f.config.Source, err)
			}
			f.updateStatus(func(s *Status) {
				s.State = StateFailing
				s.Error = err.Error()
				f.failing = true
			})
			f.countFailure(err, failures)
			task.Sleep(ctx, backoff(failures))
			continue
		}

		failures = 0
		f.updateStatus(func(*Status) { f.failing = false })
		atEnd = p.atEnd()
		f.save(atEnd) // at the end of the feed, save immediately
		f.logProgress(rateLimited)

		if atEnd && f.config.Once {
			return f.finishOnce(ctx)
		}

		// Avoid a busy loop if the source answers at once although it has no new entry.
		sourceDidNotWait := !p.isFromMirror() || (len(p.entries) == 0 && took < pollEvery)
		if atEnd && sourceDidNotWait {
			task.Sleep(ctx, pollEvery)
		}
	}
	return false, nil
}

// readNextPage reads the page at the cursor. If atEnd is set, it asks the source to wait for a new
// entry.
func (f *Follower) readNextPage(ctx context.Context, atEnd bool) (sourcePage, error) {
	f.mu.Lock()
	q := Query{Since: f.state.Since, Limit: MaxLimit, Parts: true, Private: f.config.Private}
	f.mu.Unlock()
	if atEnd && !f.config.Once {
		q.Wait = pollWait
	}

	ctx, cancel := stall.WithBudget(ctx, q.Wait+time.Minute)
	defer cancel()
	p, err := readPage(ctx, f.config.Source, q)
	if err != nil {
		return p, err
	}

	changed, err := f.rewindIfSourceChanged(p)
	if err != nil {
		return p, err
	}
	if changed {
		atEnd = false // the cursor is no longer at the end of the feed
		return f.readNextPage(ctx, atEnd)
	}

	f.updateStatus(func(s *Status) {
		s.State = StateFollowing
		s.Error = ""
		s.LastRead = time.Now()
	})
	return p, nil
}

// backoff returns the pause after a number of consecutive failures.
func backoff(failures int) time.Duration {
	return min(firstBackoff<<min(failures-1, 10), maxBackoff)
}

func (f *Follower) countFailure(err error, failures int) {
	f.metrics.failures.Inc()
	if failures == 1 || failures%10 == 0 {
		f.log.Warn("the feed cannot be followed for now",
			"source", f.config.Source.String(), "tries", failures, "err", err)
	}
}
