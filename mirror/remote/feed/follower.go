package feed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Target is the mirror that is kept up to date.
type Target interface {
	// Acquire fetches and verifies an artifact. It returns nil once the artifact is durably
	// published here. The error matches [artifact.ErrRefused], ErrConflict or ErrMalformed for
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
	// Claims returns the progress that each peer last reported.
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
	pollWait     = 25 * time.Second // long-poll duration at the end of the feed
	pollEvery    = 5 * time.Second  // pause after an empty page, if the source does not long-poll
	leadEvery    = 500 * time.Millisecond
	saveEvery    = time.Second
	firstBackoff = time.Second
	maxBackoff   = time.Minute
	// stuckAfter is the number of consecutive failed entries after which the follower assumes an
	// outage and abandons the current page.
	stuckAfter = 8
	// shrinkGrace is how long the source's feed may end before our cursor, as it does on a lagging
	// node. After that, the source is assumed to have lost entries, and the cursor is rewound.
	shrinkGrace  = 5 * time.Minute
	logEvery     = time.Minute // interval of progress lines in the log
	maxRetries   = 10_000
	onceTries    = 3  // attempts per failed version, if Config.Once is set
	onceFailures = 10 // consecutive failed requests before Run gives up, if Config.Once is set
)

// Follower keeps a target up to date with a feed. It reads one page at a time, and acquires
// several entries concurrently. The cursor is the timestamp of the first unfinished entry. It is
// saved durably with the failed entries, and is never ahead of the target. After a crash, the
// follower repeats the entries since the last save.
//
// In a cluster, the leader follows. The other nodes save its progress ([Follower.Claim]), so a new
// leader resumes there or slightly earlier. Entries that it reads again are already stored.
type Follower struct {
	config  Config
	log     *slog.Logger
	metrics *metrics
	slots   task.Semaphore // limits how many entries are copied at once, including by rereads
	zips    task.Semaphore // limits concurrent zip downloads
	root    *os.Root

	failures   int           // consecutive failed entries; owned by the goroutine of follow
	maxRetries int           // maximum length of the retry list
	minPause   time.Duration // shortest pause between two periodic rechecks

	saving sync.Mutex // held while the state is written; follow and retry both save it

	mu    sync.Mutex // guards all below
	state state
	// leading is true while this node is the one that follows the feed for the cluster. Otherwise
	// the state field may be out of date.
	leading bool
	failing bool // whether the last attempt to copy a page made no progress
	dirty   bool // whether state has unsaved changes
	saved   time.Time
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
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}

	f := &Follower{
		config:     c,
		log:        c.Log,
		slots:      make(task.Semaphore, c.Parallel),
		zips:       make(task.Semaphore, c.Zips),
		maxRetries: maxRetries,
		minPause:   minRecheckPause,
	}
	f.status = Status{Source: c.Source.String(), State: StateWaiting, Behind: -1}
	f.metrics = newMetrics(c.Metrics, f)
	return f, nil
}

// ErrIncomplete means that a run with [Config.Once] could not copy every version.
var ErrIncomplete = errors.New("some versions of the source are missing here")

// Run follows the feed until ctx ends. With Once, it returns at the end of the feed.
func (f *Follower) Run(ctx context.Context) (err error) {
	if f.root, err = os.OpenRoot(f.config.Dir); err != nil {
		return fmt.Errorf("follow: %w", err)
	}
	defer f.root.Close()

	for ctx.Err() == nil {
		if !f.config.Cluster.ShouldFollow() || f.config.Cluster.ID() == "" {
			f.update(func(s *Status) { s.State = StateWaiting })
			if f.config.Cluster.ID() != "" {
				f.saveClaims()
			}
			artifact.Sleep(ctx, leadEvery)
			continue
		}

		if done, err := f.lead(ctx); done || err != nil {
			return err
		}
	}
	return nil
}

// lead follows the feed for as long as this node is responsible for it. With [Config.Once], done is
// true if it reached the end of the feed.
func (f *Follower) lead(ctx context.Context) (done bool, err error) {
	s, err := loadState(f.root, f.config.Source.String(), f.config.Cluster.ID())
	if err != nil {
		f.log.Warn("the saved cursor is unusable; the feed is read from the beginning", "file", StateName, "err", err)
	}
	adopted := s.adopt(f.config.Cluster.Claims())
	policy := f.config.Cluster.PolicyVersion(ctx)

	f.mu.Lock()
	f.state = s
	f.dirty = adopted
	f.leading = true
	f.recheck = recheckState{urgent: s.Feed != "" && !s.Since.IsZero(), targetPolicy: policy, ended: time.Now()}
	f.status.FeedID, f.status.Through, f.status.Changed = s.Feed, s.Through, s.Changed
	f.mu.Unlock()

	f.log.Info("following a feed",
		"source", f.config.Source.String(), "feed", s.Feed, "since", DisplayTime(s.Since), "owed", len(s.Retries))

	ctx, cancel := context.WithCancel(ctx)
	var background sync.WaitGroup
	background.Go(func() {
		for f.config.Cluster.ShouldFollow() && artifact.Sleep(ctx, leadEvery) {
		}
		cancel()
	})
	background.Go(func() { f.retry(ctx) })
	background.Go(func() { f.runRechecks(ctx) })

	done, err = f.follow(ctx)
	cancel()
	background.Wait()

	f.save(true)
	f.update(func(*Status) {
		f.leading, f.failing = false, false
		f.recheck = recheckState{}
	})
	return done, err
}

// follow copies pages until ctx ends. With Once, it returns after the last page and the retries.
func (f *Follower) follow(ctx context.Context) (done bool, err error) {
	failures, idle := 0, false
	for ctx.Err() == nil {
		if !f.canAddRetry() {
			if f.config.Once && f.triedAll() {
				return f.finishOnce(ctx)
			}
			f.update(func(s *Status) {
				s.State = fmt.Sprintf("waiting: %d versions could not be fetched, and the retry list is full",
					f.maxRetries)
				f.failing = true
			})
			artifact.Sleep(ctx, saveEvery)
			continue
		}

		begin := time.Now()
		p, err := f.next(ctx, idle)
		took := time.Since(begin)
		if err == nil {
			f.sawPolicy(p)
			err = f.copyPage(ctx, p)
			// If the source's policy changed during the copy, a rescan of the feed may have started
			// that does not include this page. Recording the page's older policy version again
			// schedules another rescan in that case.
			f.sawPolicy(p)
		}
		if ctx.Err() != nil {
			break
		}

		if err != nil {
			failures++
			if f.config.Once && failures >= onceFailures {
				return false, fmt.Errorf("follow %s: %w", f.config.Source, err)
			}
			f.update(func(s *Status) { s.State, s.Error, f.failing = StateFailing, err.Error(), true })
			f.countFailure(err, failures)
			artifact.Sleep(ctx, backoff(failures))
			continue
		}

		failures = 0
		f.update(func(*Status) { f.failing = false })
		idle = p.atEnd()
		f.save(idle)
		f.logProgress(false)

		if idle && f.config.Once {
			return f.finishOnce(ctx)
		}
		sourceDidNotWait := p.id == "" || len(p.entries) == 0 && took < pollEvery
		if idle && sourceDidNotWait {
			artifact.Sleep(ctx, pollEvery)
		}
	}
	return false, nil
}

// next reads the page at the cursor. If idle is set, it asks the source to wait for an entry.
func (f *Follower) next(ctx context.Context, idle bool) (page, error) {
	f.mu.Lock()
	q := Query{Since: f.state.Since, Limit: MaxLimit, Parts: true, Private: f.config.Private}
	f.mu.Unlock()
	if idle && !f.config.Once {
		q.Wait = pollWait
	}

	ctx, cancel := context.WithTimeout(ctx, q.Wait+time.Minute)
	defer cancel()
	p, err := readPage(ctx, f.config.Source, q)
	if err != nil {
		return p, err
	}

	changed, err := f.rewind(p)
	if err != nil {
		return p, err
	}
	if changed {
		return f.next(ctx, false)
	}

	f.update(func(s *Status) { s.State, s.Error, s.LastRead = StateFollowing, "", time.Now() })
	return p, nil
}

// rewind moves the cursor back if the source has changed, and reports whether it did. The source
// has changed if it reports a different cluster id, or if the end of its feed has stayed behind the
// cursor for shrinkGrace. Stored versions are kept, and are not fetched again.
func (f *Follower) rewind(p page) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := &f.state
	if s.Feed == "" && p.id != "" {
		s.Feed, f.dirty = p.id, true
	}

	switch {
	case p.id == "" && s.Feed != "":
		return false, malformed("the source no longer sends a cluster id; before, it was %s", s.Feed)
	case p.id != s.Feed:
		s.Changed = fmt.Sprintf("since %s it is cluster %s, and was %s: it was restored, recovered or replaced",
			DisplayTime(time.Now()), p.id, s.Feed)
		s.Feed, s.Since, s.Through = p.id, time.Time{}, time.Time{}
	case p.through.IsZero() || s.Since.IsZero() || !p.through.Before(s.Since.Add(-time.Microsecond)):
		f.shrunkAt = time.Time{}
		f.status.FeedID = s.Feed
		return false, nil
	case f.shrunkAt.IsZero():
		f.shrunkAt = time.Now()
		return false, nil
	case time.Since(f.shrunkAt) < shrinkGrace:
		return false, nil
	default:
		s.Changed = fmt.Sprintf("since %s it ends at %s, and was read up to %s: it has lost entries",
			DisplayTime(f.shrunkAt), DisplayTime(p.through), DisplayTime(s.Since))
		s.Since, s.Through = p.through.Add(time.Microsecond), p.through
	}

	f.shrunkAt, f.dirty = time.Time{}, true
	f.status.FeedID, f.status.Through, f.status.Changed = s.Feed, s.Through, s.Changed
	f.log.Warn("the source of the feed has changed; its entries are read again",
		"source", f.config.Source.String(), "err", s.Changed, "since", DisplayTime(s.Since))
	return true, nil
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

// finishOnce waits for the recheck and the retries, and returns an error if versions are missing.
func (f *Follower) finishOnce(ctx context.Context) (done bool, err error) {
	if err := f.awaitRecheck(ctx); err != nil {
		return false, err
	}
	for !f.triedAll() && artifact.Sleep(ctx, leadEvery/10) {
	}
	if ctx.Err() != nil {
		return false, nil
	}

	f.logProgress(true)
	if st := f.Status(); st.Refused+st.Failed > 0 {
		return true, fmt.Errorf("%d versions were refused, and %d could not be fetched: %w",
			st.Refused, st.Failed, ErrIncomplete)
	}
	return true, nil
}

// save writes the state to disk if it has changed. Unless force is set, it does so at most once per
// saveEvery.
func (f *Follower) save(force bool) {
	f.saving.Lock()
	defer f.saving.Unlock()

	f.mu.Lock()
	if !f.dirty || !force && time.Since(f.saved) < saveEvery {
		f.mu.Unlock()
		return
	}
	s := f.state
	s.Retries = slices.Clone(s.Retries)
	f.dirty, f.saved = false, time.Now()
	f.mu.Unlock()

	if err := s.save(f.root); err != nil {
		f.log.Warn("cannot save the cursor of the feed", "file", StateName, "err", err)
		f.mu.Lock()
		f.dirty = true
		f.mu.Unlock()
	}
}

func (f *Follower) update(change func(*Status)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.status)
}

// isRefusal reports whether a retry would probably fail in the same way.
func isRefusal(err error) bool {
	if errors.Is(err, artifact.ErrUnavailable) {
		return false
	}
	for _, class := range []error{artifact.ErrRefused, artifact.ErrConflict, artifact.ErrMalformed, fs.ErrNotExist} {
		if errors.Is(err, class) {
			return true
		}
	}
	return false
}
