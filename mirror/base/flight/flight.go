// Package flight deduplicates and limits the work that requests cause.
//
// Concurrent requests for the same key share one run of the work, called a flight. A flight has its
// own context and time budget, so it continues even if the first client disconnects. Each client
// has its own timeout. The total number of flights that are running or waiting to run is limited.
//
// The budget starts anew whenever a transfer of the flight makes progress; see [stall.WithBudget].
// So do the budgets of the callers that wait for the flight.
package flight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// Limits holds the timeouts and concurrency limits of a Group. Zero fields get default values.
type Limits struct {
	ClientWait  time.Duration // how long a client waits for a flight; default 5m
	ZipBudget   time.Duration // how long the fetch of a zip may go without progress; default 10m
	FetchBudget time.Duration // timeout for fetching a .info, go.mod or query; default 2m30s

	MaxFetches int // concurrent fetches of infos, go.mod files, lists and queries; default 64
	// MaxZipFetches limits concurrent zip downloads. The default is as high as 64 because downloads
	// are streamed, which makes them cheap.
	MaxZipFetches int
	MaxChecks     int // concurrent checks of zips; default: the number of processors, at least 2
	MaxQueue      int // maximum number of running and queued flights; default 1024
}

// Group runs a node's flights, and holds the concurrency limits that several packages share.
type Group struct {
	Limits
	Queue *fairshare.Pool // limits the total number of running and queued flights
	// Lagging limits how many fetches may wait for the checksum database to catch up. A waiting
	// fetch holds one of these slots instead of its regular one.
	Lagging      *fairshare.Pool
	Small        *fairshare.Pool // limits concurrent upstream fetches of everything except zips
	Zips         *fairshare.Pool // limits concurrent zip downloads
	Checks       *fairshare.Pool // limits concurrent zip verifications, which are CPU-bound
	PeerRequests task.Semaphore  // limits concurrent requests to peers

	// Epoch optionally returns a generation number. A caller only joins a flight that started with
	// the same number. Set it before the first use.
	Epoch func() uint64

	flights trace.Group
	// large limits how many flights may hold a large version list, .info or go.mod file in memory.
	large *fairshare.Large

	baseCtx     context.Context // the parent context of all flights; Close cancels it
	cancel      context.CancelFunc
	waitCtx     context.Context // cancelled when Close times out, which releases waiting clients
	stopWaiting context.CancelFunc

	// mu guards closed and active. It also ensures that running.Add is not called once Close has
	// begun to wait.
	mu      sync.Mutex
	closed  bool
	active  map[string]*activeFlight // by key
	running sync.WaitGroup
}

// Limits that are not configurable.
const (
	maxLagging = 128 // fetches that wait for the checksum database to catch up
	maxLarge   = 2   // flights that hold a large file in memory
)

// positiveOr returns value if it is positive, and otherwise fallback.
func positiveOr[T int | time.Duration](value, fallback T) T {
	if value > 0 {
		return value
	}
	return fallback
}

// NewGroup returns a Group. The caller must call Close.
func NewGroup(l Limits) *Group {
	l.ClientWait = positiveOr(l.ClientWait, 5*time.Minute)
	l.ZipBudget = positiveOr(l.ZipBudget, 10*time.Minute)
	l.FetchBudget = positiveOr(l.FetchBudget, 150*time.Second)
	l.MaxFetches = positiveOr(l.MaxFetches, 64)
	l.MaxZipFetches = positiveOr(l.MaxZipFetches, 64)
	// Allow at least two concurrent zip checks by default, because a node that is refilling its
	// blob store may keep one of them busy.
	l.MaxChecks = positiveOr(l.MaxChecks, max(2, runtime.GOMAXPROCS(0)))
	l.MaxQueue = positiveOr(l.MaxQueue, 1024)

	g := &Group{
		Limits:       l,
		Queue:        fairshare.New(l.MaxQueue),
		Lagging:      fairshare.New(maxLagging),
		Small:        fairshare.New(l.MaxFetches),
		Zips:         fairshare.New(l.MaxZipFetches),
		Checks:       fairshare.New(l.MaxChecks),
		PeerRequests: make(task.Semaphore, l.MaxQueue),
		large:        fairshare.NewLarge(maxLarge),
		active:       map[string]*activeFlight{},
	}
	g.baseCtx, g.cancel = context.WithCancel(context.Background())
	g.waitCtx, g.stopWaiting = context.WithCancel(context.Background())
	return g
}

// Key returns the key under which concurrent fetches of an artifact are deduplicated.
func Key(k artifact.Kind, mv module.Version) string { return k.String() + " " + mv.String() }

// Budget returns how long the fetch of one artifact may go without progress.
func (g *Group) Budget(k artifact.Kind) time.Duration {
	if k == artifact.Zip {
		return g.ZipBudget
	}
	return g.FetchBudget
}

// Slots returns the pool that limits concurrent upstream fetches of artifacts of kind k.
func (g *Group) Slots(k artifact.Kind) fairshare.Taker {
	if k == artifact.Zip {
		return g.Zips
	}
	return g.Small
}

// Context returns the parent context of all flights, which Close cancels.
func (g *Group) Context() context.Context { return g.baseCtx }

// Job holds the key, timeouts and concurrency limit for a flight. Use [Group.Job] to create it.
type Job struct {
	Wait time.Duration // how long the caller of Do waits

	group  *Group
	key    string
	budget time.Duration
	slots  fairshare.Taker
	zip    module.Version // zero unless the flight gets a zip
}

// UntilDone is the [Job.Wait] of a caller that relies on the flight's own budget.
const UntilDone = 365 * 24 * time.Hour

// Job returns a Job whose caller waits for at most ClientWait. The flight must acquire a slot from
// slots before its work starts. The budget includes the wait for the slot.
func (g *Group) Job(key string, budget time.Duration, slots fairshare.Taker) Job {
	if g.Epoch != nil {
		key += " " + strconv.FormatUint(g.Epoch(), 10)
	}
	return Job{
		Wait:   g.ClientWait,
		group:  g,
		key:    key,
		budget: budget,
		slots:  slots,
	}
}

// WaitError means that a client timed out while the shared work was still running.
type WaitError struct {
	Wait     time.Duration
	Progress stall.Progress // zero if no transfer has begun
}

func (e *WaitError) Error() string {
	if e.Progress.At.IsZero() {
		return fmt.Sprintf("not ready after %v; the fetch continues, try again", e.Wait)
	}
	return fmt.Sprintf("not ready after %v: %v; the fetch continues, try again", e.Wait, e.Progress)
}

func (e *WaitError) Unwrap() error { return context.DeadlineExceeded }

// IsWaitError reports whether err wraps a [WaitError].
func IsWaitError(err error) bool { return errors.As(err, new(*WaitError)) }

// ErrBusy means that this node has not done the work, which says nothing about other hosts.
var ErrBusy = fmt.Errorf("%w", artifact.ErrUnavailable)

// ErrClosing is returned for work that was rejected or cancelled because the Group is closing.
var ErrClosing = fmt.Errorf("the mirror is shutting down: %w", ErrBusy)

// Do runs work, or joins the running flight with the same key. It waits for the result until ctx is
// done or j.Wait has elapsed. The outcome says whether the caller started or joined the flight.
//
// If the caller is itself a flight, only its budget ends the wait: its clients have arrived at
// different times, and each has its own limit.
func Do[T any](ctx context.Context, j Job, work func(context.Context) (T, error)) (v T, _ artifact.Outcome, _ error) {
	parent, _ := ctx.Value(placeKey{j.group}).(*place)
	if parent != nil {
		j.Wait = UntilDone
	}

	outcome := artifact.OutcomeJoined
	done, waiting := j.group.flights.DoChan(ctx, j.key, func(t *trace.Trace) (any, error) {
		outcome = artifact.OutcomeFetched
		return run(j.group.contextFor(fairshare.Client(ctx), t), j, parent, work)
	})
	defer waiting.End()

	timer := time.NewTimer(j.Wait)
	defer timer.Stop()
	report := time.NewTicker(stall.ReportEvery)
	defer report.Stop()

	var progress stall.Progress // remembered, because the flight may end together with the wait
	for {
		select {
		case r := <-done:
			v, _ = r.Val.(T)
			return v, outcome, r.Err
		case <-report.C:
			progress = cmp.Or(j.progress(), progress)
			stall.Report(ctx, progress)
		case <-ctx.Done():
			return v, 0, withProgress(context.Cause(ctx), cmp.Or(j.progress(), progress))
		case <-j.group.waitCtx.Done():
			// Close has timed out. Return now, because the cancelled work may take a while to stop.
			return v, 0, ErrClosing
		case <-timer.C:
			return v, 0, &WaitError{Wait: j.Wait, Progress: cmp.Or(j.progress(), progress)}
		}
	}
}

// Start is like Do, but does not wait.
func Start[T any](j Job, work func(context.Context) (T, error)) {
	const noClient = "" // background work counts toward no client's fair share
	j.group.flights.DoChan(j.group.baseCtx, j.key, func(t *trace.Trace) (any, error) {
		return run(j.group.contextFor(noClient, t), j, nil, work)
	})
}

// contextFor returns the context in which a flight begins.
func (g *Group) contextFor(client string, t *trace.Trace) context.Context {
	return trace.With(fairshare.For(g.baseCtx, client), t)
}

// run adapts [Group.Run] to work that returns a value.
func run[T any](ctx context.Context, j Job, parent *place, work func(context.Context) (T, error)) (v T, err error) {
	err = j.group.run(ctx, parent, j.budget, j.slots, func(ctx context.Context) (err error) {
		defer j.register(ctx)()
		v, err = work(ctx)
		return err
	})
	return v, err
}

// Run calls the work function as a flight that no other request can join. The slots that it uses
// count toward the given client's fair share.
func (g *Group) Run(client string, budget time.Duration, slots fairshare.Taker,
	work func(context.Context) error) error {
	return g.run(fairshare.For(g.baseCtx, client), nil, budget, slots, work)
}

func (g *Group) run(ctx context.Context, parent *place, budget time.Duration, slots fairshare.Taker,
	work func(context.Context) error) (err error) {
	p, err := g.enter(ctx, parent)
	if err != nil {
		return err
	}
	defer g.leave(p)
	defer task.Recover(&err)

	ctx = context.WithValue(ctx, placeKey{g}, p)
	ctx, cancel := stall.WithBudget(ctx, budget)
	defer cancel()

	ctx, slot, err := fairshare.Hold(ctx, slots)
	if err != nil {
		if g.baseCtx.Err() != nil {
			return ErrClosing
		}
		return fmt.Errorf("waited %v for other fetches to end; the operator can raise --max-fetches: %w",
			budget, artifact.ErrUnavailable)
	}
	defer slot.Leave()

	ctx, end := g.large.Task(ctx)
	defer end()

	err = work(ctx)
	if g.baseCtx.Err() != nil && errors.Is(err, context.Canceled) {
		return ErrClosing
	}
	return err
}

// place is a fetch's place in the queue. A flight shares it with the flights that it starts, so a
// fetch that tries the owner and then the upstream counts once.
type place struct {
	flights int // guarded by Group.mu
	free    func()
}

type placeKey struct{ group *Group }

// enter registers a new flight, whose parent's place may be nil. It fails if the queue is full or the
// Group is closed. The caller must call leave when the flight ends, because Close waits for that.
func (g *Group) enter(ctx context.Context, p *place) (*place, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.closed {
		return nil, ErrClosing
	}
	if p == nil || p.flights == 0 {
		free, ok := g.Queue.Try(ctx)
		if !ok {
			return nil, fmt.Errorf("%d fetches are already running or queued; the operator can raise --max-waiting: %w",
				g.Queue.Held(), ErrBusy)
		}
		p = &place{free: free}
	}

	p.flights++
	g.running.Add(1)
	return p, nil
}

func (g *Group) leave(p *place) {
	g.mu.Lock()
	defer g.mu.Unlock()

	p.flights--
	if p.flights == 0 {
		p.free()
	}
	g.running.Done()
}

// Close rejects new flights and waits for the running ones. If ctx is done first, Close cancels
// them and waits up to linger for them to stop. Callers of Do may get their results after Close has
// returned.
func (g *Group) Close(ctx context.Context, linger time.Duration) (err error) {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()

	done := make(chan struct{})
	go func() {
		g.running.Wait()
		close(done)
	}()

	if !task.Await(ctx, done) {
		err = context.Cause(ctx)
		g.stopWaiting()
	}

	g.cancel()
	select {
	case <-done:
	case <-time.After(linger):
		err = fmt.Errorf("some work has not ended %v after it was cancelled: the disk hangs", linger)
	}
	return err
}
