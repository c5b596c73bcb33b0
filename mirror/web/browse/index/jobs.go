package index

import (
	"context"
	"sync"
	"time"
)

// While clients are downloading, a job sleeps after each workSlice, for restFactor times as long as
// it worked but at most maxRest.
const (
	workSlice  = 10 * time.Millisecond
	restFactor = 9
	maxRest    = 3 * time.Second
)

// jobs runs the background work of an index. Following the catalog is a separate job from reading
// zips, so that a large zip never delays the indexing of new module paths.
type jobs struct {
	downloads func() uint64
	ctx       context.Context
	cancel    context.CancelFunc
	running   sync.WaitGroup

	mu                                    sync.Mutex
	follower, privateReader, publicReader *job // guarded by mu; each is nil unless it is running
}

type job struct {
	done  chan struct{}
	err   error
	start time.Time
}

func (j *jobs) open(downloads func() uint64) {
	j.downloads = downloads
	j.ctx, j.cancel = context.WithCancel(context.Background())
}

func (j *jobs) close() {
	j.mu.Lock()
	j.cancel()
	j.mu.Unlock()
	j.running.Wait()
}

// run starts the work function in the background and stores its job in *slot, unless a job is
// already running there. Either way, it waits until that job finishes or ctx is done.
func (j *jobs) run(ctx context.Context, slot **job, work func(context.Context, *pace) error) (started bool, err error) {
	j.mu.Lock()
	if err := j.ctx.Err(); err != nil {
		j.mu.Unlock()
		return false, err
	}

	current := *slot
	started = current == nil
	if started {
		current = &job{done: make(chan struct{}), start: time.Now()}
		*slot = current
		j.running.Go(func() {
			current.err = work(j.ctx, &pace{j.downloads, j.downloads(), time.Now()})

			j.mu.Lock()
			*slot = nil
			j.mu.Unlock()
			close(current.done)
		})
	}
	j.mu.Unlock()

	select {
	case <-current.done:
		return started, current.err
	case <-ctx.Done():
		return started, ctx.Err()
	}
}

// age returns how long the job in *slot has been running, or 0 if there is no such job.
func (j *jobs) age(slot **job) time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()

	if *slot == nil {
		return 0
	}
	return time.Since((*slot).start)
}

// pace throttles a background indexing job while clients are downloading modules.
type pace struct {
	downloads func() uint64
	seen      uint64
	since     time.Time
}

// rest pauses the indexing job if clients have downloaded modules since the last check. It returns
// ctx.Err().
func (p *pace) rest(ctx context.Context) error {
	if worked := time.Since(p.since); worked >= workSlice {
		now := p.downloads()
		if now != p.seen {
			select {
			case <-time.After(min(restFactor*worked, maxRest)):
			case <-ctx.Done():
			}
		}
		p.seen, p.since = now, time.Now()
	}
	return ctx.Err()
}
