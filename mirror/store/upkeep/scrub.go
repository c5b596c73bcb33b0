package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// ScrubCheck is a part of the scrub that checks something other than blobs. Its Run function
// reports damage by itself, and returns an error only if it could not perform the check. It must
// return promptly when its context is cancelled, and must not saturate a CPU core.
type ScrubCheck struct {
	Name string // identifies the check in scrub.json
	Run  func(ctx context.Context) error
}

// ScrubberConfig configures a [Scrubber]. Only Checks and Metrics may be nil.
type ScrubberConfig struct {
	Store   *store.Store
	Changes Changes // the catalog
	// Node is this node's id. Saved progress from a different node is ignored.
	Node string
	// Every is how often each blob is verified. If it is 0, the scrub runs only when Start is
	// called.
	Every  time.Duration
	Limit  int64        // read rate in bytes per second, or 0 for no limit
	Checks []ScrubCheck // additional checks to run once per scrub

	// CheckChange checks that the blobs to which a catalog change refers are stored. If it returns an
	// error, the scrub stops walking the catalog.
	CheckChange func(ctx context.Context, c artifact.Change) error
	// Quarantine quarantines a damaged blob. The error argument describes the damage.
	Quarantine func(ctx context.Context, d artifact.Digest, why error) error
	// Busy reports whether clients are being served, so that the scrub can yield to them.
	Busy func() bool

	Log     *slog.Logger
	Metrics prometheus.Registerer // may be nil
}

// Scrubber rereads every blob of a store once per period ([ScrubberConfig.Every]). One complete
// pass is called a round. It consists of these parts, in order: a walk of the catalog, each
// [ScrubCheck], and each of the 256 blob directories.
//
// A round takes 90% of the period. A blob's digest decides when it is read, which spreads the load.
// A round that is behind schedule reads as fast as the rate limit allows. While clients are being
// served, the scrub waits up to scrubYield before each read. [Scrubber.Start] begins an extra round
// with its own limit.
type Scrubber struct {
	config ScrubberConfig
	// These are Store.Rehash and Store.Shard, unless a test replaces them.
	read func(ctx context.Context, ref artifact.Ref, piece int, pace func(context.Context, int) error) error
	list func(shard byte) iter.Seq2[artifact.Ref, error]

	wake       task.Signal // notified by Start and Stop
	parts      []string    // the names of the parts of a round, in order
	firstShard int         // index in parts at which the blob directories begin
	limiter    *rate.Limiter
	saveAt     time.Time
	saved      []byte // the contents of scrub.json

	mu        sync.Mutex // guards the fields below
	state     scrubState
	saveSoon  bool  // save the state without waiting for saveAt
	blobsRead int64 // the number of blobs read since the process started
	bytesRead int64
	readStart time.Time // when the current read started; zero if there is none
	stuck     bool      // whether the current read has taken too long
	failed    map[string]failedPart
	strays    int64 // number of files found under blobs/ that are not blobs
}

const (
	scrubFile         = "scrub.json"
	maxScrub          = 1 << 20                // size limit of scrubFile, in bytes
	catalogPart       = "names"                // the name of the catalog walk in scrubFile
	scrubChunkSize    = 1 << 20                // number of bytes per read
	scrubYield        = 100 * time.Millisecond // how long a read may be delayed in favour of clients
	scrubSaveInterval = 30 * time.Second
	scrubRetry        = 10 * time.Minute // retry delay after a part of the scrub has failed
	// If a read takes scrubStuck longer than expected, the disk is assumed to be hanging.
	scrubStuck    = time.Minute
	maxScrubSleep = 10 * time.Minute // maximum time to sleep without saving the state
	scrubOpenCost = 64 << 10         // bytes charged to the rate limit for opening a file

	changesPerPause = 512 // number of catalog changes to check before pausing

	scrubFormat = 2 // the format of scrub.json
)

// errRoundChanged means that the running scrub was interrupted by a call to Start or Stop.
var errRoundChanged = errors.New("another scrub goes first")

// Run scrubs until ctx is done, and then returns promptly even if the disk hangs. Call it once.
func (s *Scrubber) Run(ctx context.Context) error {
	s.load(time.Now())
	for ctx.Err() == nil {
		r, part, wait := s.nextPart(time.Now())
		s.save(saveIfDue)
		if wait > 0 {
			s.sleep(ctx, wait)
			continue
		}

		err := s.scrubPart(ctx, r, part)
		if ctx.Err() != nil || err == errRoundChanged {
			continue
		}
		if isNewError := s.endPart(r, part, err, time.Now()); isNewError {
			s.config.Log.Warn("a part of the scrub failed; the scrub continues, and retries that part later",
				"part", part, "err", err)
		}
	}

	s.save(saveNow)
	return nil
}

// NewScrubber returns a Scrubber. It starts no goroutines.
func NewScrubber(config ScrubberConfig) (*Scrubber, error) {
	s := &Scrubber{
		config:  config,
		read:    config.Store.Rehash,
		list:    config.Store.Shard,
		wake:    task.NewSignal(),
		limiter: rate.NewLimiter(rate.Inf, scrubChunkSize),
		failed:  map[string]failedPart{},
	}

	s.parts = append(s.parts, catalogPart)
	for _, c := range config.Checks {
		s.parts = append(s.parts, c.Name)
	}
	s.firstShard = len(s.parts)
	for i := range store.Shards {
		s.parts = append(s.parts, fmt.Sprintf("%02x", i))
	}

	return s, s.metrics().Register(config.Metrics)
}

// failedPart records why a part of the scrub failed, and when to retry it.
type failedPart struct {
	retryAt time.Time
	err     error
}

// sleep waits for d. It returns false if Start, Stop or ctx interrupts it.
func (s *Scrubber) sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-s.wake:
	case <-ctx.Done():
	}
	return false
}

// scrubPart runs one part of the scrub: the catalog walk, a [ScrubCheck] or a blob directory. An
// interrupted part resumes at its saved position, whereas a failed one starts over.
func (s *Scrubber) scrubPart(ctx context.Context, r *scrubRound, part string) (err error) {
	defer func() {
		if p := recover(); p != nil { // a bug must not stop the server
			err = fmt.Errorf("panic: %v", p)
		}
	}()

	s.mu.Lock()
	after := ""
	if part == r.Part {
		after = r.After
	}
	s.mu.Unlock()

	i := slices.Index(s.parts, part)
	switch {
	case part == catalogPart:
		return s.walkCatalog(ctx, r, after)
	case i < s.firstShard:
		return s.config.Checks[i-1].Run(ctx) // part 0 is the catalog walk
	default:
		return s.scrubShard(ctx, r, part, byte(i-s.firstShard), after)
	}
}

// scrubShard verifies the blobs in one directory, resuming after the given digest. It continues
// after errors, and returns the last one.
func (s *Scrubber) scrubShard(ctx context.Context, r *scrubRound, part string, i byte, after string) error {
	var rest []artifact.Ref
	var lastErr error
	for ref, err := range s.list(i) {
		switch {
		case errors.Is(err, artifact.ErrDamaged): // a file that is not a blob
			s.reportStrayFile(err)
		case err != nil:
			lastErr = err
		case ref.Digest.String() > after:
			rest = append(rest, ref)
		}
	}

	for _, ref := range rest {
		if err := s.waitUntilDue(ctx, r, part, positionOf(ref.Digest)); err != nil {
			return err
		}
		err := s.scrubBlob(ctx, ref)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			lastErr = err
		}

		s.recordProgress(r, part, ref.Digest.String(), ref)
		s.save(saveIfDue)
	}
	return lastErr
}

// waitUntilDue waits until the blob at the given position (from 0 to 1) is scheduled to be read,
// and the rate limit allows opening a file. It returns errRoundChanged if r is no longer the
// current round.
func (s *Scrubber) waitUntilDue(ctx context.Context, r *scrubRound, part string, position float64) error {
	for ctx.Err() == nil {
		now := time.Now()
		s.mu.Lock()
		isCurrent := r == s.currentRound()
		var wait time.Duration
		if part == r.Part && s.state.OnDemand == nil {
			wait = r.due(position).Sub(now)
			// A wait longer than the whole round means that the clock has jumped. Restart the
			// schedule.
			if wait > r.Span {
				r.Due = now
			}
		}
		speed := rate.Limit(s.speedLimit())
		s.mu.Unlock()

		if !isCurrent {
			return errRoundChanged
		}
		if s.limiter.Limit() != speed {
			s.limiter = rate.NewLimiter(speed, scrubChunkSize)
			s.limiter.AllowN(now, scrubChunkSize) // drain the limiter to avoid an initial burst
		}

		if wait > 0 {
			s.sleep(ctx, min(wait, maxScrubSleep))
			s.save(saveIfDue)
			continue
		}

		reservation := s.limiter.ReserveN(now, scrubOpenCost)
		if d := reservation.Delay(); d <= 0 || s.sleep(ctx, d) {
			return nil
		}
		reservation.Cancel()
	}
	return context.Cause(ctx)
}

// scrubBlob verifies one blob, and quarantines it if it is damaged. An error means that the blob's
// state is unknown.
func (s *Scrubber) scrubBlob(ctx context.Context, ref artifact.Ref) error {
	err := s.rehash(ctx, ref)
	switch {
	// The blob may have been garbage collected since it was listed. If it was lost instead, the
	// next walk of the catalog detects that.
	case err == nil || errors.Is(err, fs.ErrNotExist):
		return nil
	case !errors.Is(err, artifact.ErrDamaged):
		return err
	}
	return s.config.Quarantine(ctx, ref.Digest, err)
}

// rehash reads a blob in a separate goroutine, so that a hanging disk cannot block shutdown.
func (s *Scrubber) rehash(ctx context.Context, ref artifact.Ref) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	s.mu.Lock()
	s.readStart = time.Now()
	speed := s.speedLimit()
	s.mu.Unlock()

	result := make(chan error, 1)
	go func() { result <- s.read(ctx, ref, scrubChunkSize, s.pace) }()

	readTime := time.Duration(float64(ref.Size) / speed * float64(time.Second))
	yieldTime := time.Duration(ref.Size/scrubChunkSize) * scrubYield
	stuck := time.NewTimer(scrubStuck + 2*readTime + yieldTime)
	defer stuck.Stop()

	for {
		select {
		case err := <-result:
			s.mu.Lock()
			s.readStart = time.Time{}
			s.stuck = false
			s.mu.Unlock()
			return err
		case <-stuck.C:
			s.mu.Lock()
			s.stuck = true
			s.mu.Unlock()
			s.config.Log.Error("the disk does not respond: the scrub is paused until the read of a blob returns",
				"digest", ref.Digest, "bytes", ref.Size)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// pace waits until n more bytes may be read.
func (s *Scrubber) pace(ctx context.Context, n int) error {
	if err := task.GiveWay(ctx, s.config.Busy, scrubYield, scrubYield/10); err != nil {
		return err
	}
	return s.limiter.WaitN(ctx, min(n, scrubChunkSize))
}

// walkCatalog calls CheckChange for each change, resuming at the given decimal sequence number.
func (s *Scrubber) walkCatalog(ctx context.Context, r *scrubRound, after string) error {
	from, _ := strconv.ParseInt(after, 10, 64) // an empty string yields 0
	begin := time.Now()
	n := 0
	var lastErr error
	for c, err := range s.config.Changes.Changes(ctx, from) {
		if err != nil {
			// Do not log this here. The catalog's own integrity check reports the details.
			lastErr = err
			continue
		}
		if err := s.config.CheckChange(ctx, c); err != nil {
			return err
		}

		n++
		if n%changesPerPause == 0 {
			s.recordProgress(r, catalogPart, strconv.FormatInt(c.Seq+1, 10), artifact.Ref{})
			s.save(saveIfDue)
			if !task.Sleep(ctx, 3*time.Since(begin)) { // use at most a quarter of a processor
				return context.Cause(ctx)
			}
			begin = time.Now()
		}
	}

	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(lastErr, artifact.ErrUnavailable) {
		return lastErr
	}
	return nil
}

// CountDamage counts one damaged blob for the scrub that [Scrubber.Start] began, if one is running.
// The CheckChange and Quarantine callbacks call it for each blob that they newly find to be damaged
// or missing.
func (s *Scrubber) CountDamage() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.OnDemand != nil {
		s.state.OnDemand.Bad++
	}
}

func (s *Scrubber) reportStrayFile(err error) {
	s.mu.Lock()
	s.strays++
	s.mu.Unlock()
	s.config.Log.Warn("the store contains a file that is not a blob; the scrub ignores it", "err", err)
}
