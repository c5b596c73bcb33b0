package resolve

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
)

// responses remembers the last responses of the sources that no listing or manifest contains: 404s,
// the results of queries, and the lists of private modules without a stored version.
//
// A response enters this node's memory at once, and the catalog in the background. Clients can
// request arbitrary paths, so commits have a limited rate and size, and prefer the newest responses.
// A full table takes only those that lead to a stored version, or that were requested again.
type responses struct {
	*Resolver
	recent  lru.Cache[question, recentResponse]
	commits *rate.Limiter

	mu      sync.Mutex        // guards the fields below, and is held while recent is changed
	unsaved map[question]bool // the responses that the next batch examines
	saving  bool              // whether a goroutine is committing batches
}

// question identifies a request to a source.
type question struct {
	op      artifact.Op // OpList, OpLatest, or OpQuery for any info
	module  module.Version
	private bool // a path that becomes private or public has another source
}

func (r *Resolver) questionOf(op artifact.Op, mv module.Version) question {
	return question{op, mv, r.Source(mv.Path).ComputesSums}
}

func (q question) id() artifact.ResponseID {
	req := artifact.Request{Op: q.op, Module: q.module}
	return sha256.Sum256(fmt.Appendf(nil, "%t %s", q.private, req.Path()))
}

type recentResponse struct {
	artifact.Response
	requestedAgain bool
	saved          bool // the catalog has had it, so a different response there is newer
}

const (
	maxUnsaved  = 8192
	maxUnneeded = 300 // in one batch, of the responses that lead to no stored version
	saveTimeout = 5 * time.Second

	// The responses of one period share a commit. After a burst of commits, the period is longer.
	shortPeriod = 200 * time.Millisecond
	longPeriod  = 2 * time.Second
	commitBurst = 16
)

func newResponses(r *Resolver) *responses {
	return &responses{
		Resolver: r,
		recent:   lru.New[question, recentResponse](negativeBytes),
		commits:  rate.NewLimiter(rate.Every(longPeriod), commitBurst),
		unsaved:  map[question]bool{},
	}
}

// note records a response of the source. It does not block.
func (s *responses) note(q question, response artifact.Response) {
	response.ID = q.id()

	s.mu.Lock()
	defer s.mu.Unlock()
	_, again := s.recent.Get(q)
	s.put(q, recentResponse{Response: response, requestedAgain: again})
	s.queue(q)
}

// noteNotFound records err if it is a 404. One that may stem from an outage replaces no response.
func (s *responses) noteNotFound(q question, err error) {
	if !artifact.IsAbsent(err) || !s.Source(q.module.Path).CanBeAsked {
		return
	}
	if isDown(err) {
		if _, ok := s.last(context.Background(), q.op, q.module); ok {
			s.noteCacheHit(q)
			return
		}
		err = errors.Join(err, artifact.ErrSearchFailed) // the text is not kept
	}

	s.note(q, artifact.Response{At: time.Now(), Codes: artifact.CodesOf(err)})
	if artifact.IsDefinitelyAbsent(err) {
		s.noModules.queue(q.module)
	}
}

// noteCacheHit records that a client has requested a response again.
func (s *responses) noteCacheHit(q question) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, ok := s.recent.Get(q); ok && !r.saved {
		r.requestedAgain = true
		s.put(q, r)
		s.queue(q)
	}
}

func (s *responses) put(q question, r recentResponse) {
	const overhead = 256
	s.recent.Put(q, r, int64(len(q.module.Path)+len(q.module.Version)+len(r.Body)+overhead), noExpiry)
}

// near returns the recent requests for a path, and for the paths above and below it.
func (s *responses) near(path string) []question {
	return s.recent.Keys(func(q question) bool {
		return q.module.Path == path || isSubpath(q.module.Path, path) || isSubpath(path, q.module.Path)
	})
}

// reconsider examines the responses near a module again, because they may now lead to a stored
// version. They usually arrive just before that version.
func (s *responses) reconsider(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, q := range s.near(path) {
		r, _ := s.recent.Get(q)
		isDefinite := r.IsNotFound() && artifact.IsDefinitelyAbsent(artifact.Absence{Codes: r.Codes})
		if isDefinite && q.module.Path != path {
			s.noModules.queue(q.module)
		}
		s.queue(q)
	}
}

// last returns the response to repeat for a request, and whether there is one.
func (s *responses) last(ctx context.Context, op artifact.Op, mv module.Version) (artifact.Response, bool) {
	q := s.questionOf(op, mv)
	last := s.committed(ctx, q)
	if r, ok := s.recent.Get(q); ok && r.replaces(last) {
		last = r.Response
	}

	if last.IsNotFound() && !s.Source(mv.Path).CanBeAsked { // the 404 of an offline mirror names the remedy
		return artifact.Response{}, false
	}
	// A working source may complete the search that it gave up last time, however slowly.
	if isDown(artifact.Absence{Codes: last.Codes}) && s.Health.IsUp(mv.Path) {
		return artifact.Response{}, false
	}
	return last, !last.At.IsZero()
}

// committed returns the response in the catalog, or the zero value.
func (s *responses) committed(ctx context.Context, q question) artifact.Response {
	stored, _ := s.Index.Response(ctx, q.id()) // after an error, a client gets the source's failure
	return stored
}

// replaces reports whether a response in memory takes precedence over the one in the catalog.
func (r recentResponse) replaces(stored artifact.Response) bool {
	isOlder := r.At.Before(stored.At) && stored.At.Before(time.Now()) // a peer's clock may be wrong
	wasReplaced := r.saved && !r.Repeats(stored)
	return stored.At.IsZero() || !isOlder && !wasReplaced
}

// queue adds a response to the next batch. The caller holds s.mu.
func (s *responses) queue(q question) {
	if len(s.unsaved) < maxUnsaved {
		s.unsaved[q] = true
	}
	if !s.saving {
		s.saving = true
		go s.saveAll()
	}
}

// saveAll commits batches until none is left, or the node stops.
func (s *responses) saveAll() {
	for more := true; more; {
		// A node that is stopping waits for its flights.
		err := s.config.Flights.Run("", saveTimeout, make(task.Semaphore, 1), s.saveBatch)
		if err != nil {
			s.config.Log.Debug("cannot store responses in the catalog", "err", err)
			if !task.Sleep(s.config.Flights.Context(), RetryWait) {
				return
			}
		}

		s.mu.Lock()
		more = len(s.unsaved) > 0
		s.saving = more
		s.mu.Unlock()
	}
}

func (s *responses) saveBatch(ctx context.Context) error {
	period := shortPeriod
	if s.commits.Tokens() < 1 {
		period = longPeriod
	}
	task.Sleep(ctx, period)

	s.mu.Lock()
	questions := s.unsaved
	s.unsaved = map[question]bool{}
	s.mu.Unlock()

	batch := s.batchOf(ctx, questions)
	if len(batch) > 0 {
		s.commits.Allow()
	}
	err := cmp.Or(ctx.Err(), s.Index.PublishResponses(ctx, batch))

	for q := range questions {
		s.settle(ctx, q, err)
	}
	return err
}

// batchOf returns the responses to commit. Their next request queues the others again.
func (s *responses) batchOf(ctx context.Context, questions map[question]bool) []artifact.Response {
	var needed, others []artifact.Response
	for q := range questions {
		r, ok := s.recent.Get(q)
		if !ok || r.saved && !isBranch(q.module, r.Body) {
			continue
		}

		r.Needed = r.Needed || s.isStored(ctx, q.module.Path, r.Body) || s.dirs.isDirInStoredZip(ctx, q.module)
		switch {
		case !s.needsCommit(ctx, q, r):
		case r.Needed:
			needed = append(needed, r.Response)
		default:
			others = append(others, r.Response)
		}
	}

	slices.SortFunc(others, func(a, b artifact.Response) int { return b.At.Compare(a.At) })
	return append(needed, others[:min(len(others), maxUnneeded)]...)
}

func (s *responses) needsCommit(ctx context.Context, q question, r recentResponse) bool {
	stored, err := s.Index.Response(ctx, r.ID)
	switch {
	case err != nil, len(r.Body) > artifact.MaxResponse:
		return false
	case r.Repeats(stored):
		return isBranch(q.module, r.Body) && r.replaces(stored) && s.branches.needsRenewal(ctx, q.module, r.Response, stored)
	case !stored.At.IsZero():
		return r.replaces(stored)
	case r.IsNotFound() && s.noModules.covers(ctx, q.module):
		return false
	case q.op == artifact.OpQuery && !r.IsNotFound():
		return r.Needed // the publication of its version queues it again
	}

	if r.Needed || r.requestedAgain {
		return true
	}
	hasRoom, err := s.Index.HasSpareRoom(ctx, r.ID)
	return err == nil && hasRoom
}

// settle updates the memory of a response after its batch has ended with batchErr.
func (s *responses) settle(ctx context.Context, q question, batchErr error) {
	stored := s.committed(ctx, q)
	isCovered := s.noModules.covers(ctx, q.module) && len(stored.Body) == 0

	s.mu.Lock()
	defer s.mu.Unlock()
	switch r, ok := s.recent.Get(q); {
	case !ok:
	case r.IsNotFound() && isCovered:
		s.recent.Delete(q)
	case batchErr != nil:
		s.queue(q)
	case r.Repeats(stored):
		r.saved = true
		s.put(q, r)
	}
}
