package index

import (
	"context"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// These constants throttle indexing while clients are downloading. Once a job has worked for
// workSlice, it sleeps for pauseFactor times the time it worked, up to maxPause.
const (
	workSlice   = 10 * time.Millisecond
	pauseFactor = 9
	maxPause    = 3 * time.Second
)

// jobs runs the background work of an index. Following the catalog is a separate job from reading
// zips, so that a large zip never delays the indexing of new module paths.
type jobs struct {
	downloads func() uint64 // returns the node's count of module requests
	ctx       context.Context
	cancel    context.CancelFunc
	running   sync.WaitGroup

	mu                                      sync.Mutex
	follower, privateIndexer, publicIndexer *job // guarded by mu; each is nil unless it is running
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
func (j *jobs) run(ctx context.Context, slot **job,
	work func(context.Context, *throttle) error) (started bool, err error) {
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
			p := &throttle{downloads: j.downloads, lastCount: j.downloads(), lastCheck: time.Now()}
			current.err = work(j.ctx, p)

			j.mu.Lock()
			*slot = nil
			j.mu.Unlock()
			close(current.done)
		})
	}
	j.mu.Unlock()

	if !task.Await(ctx, current.done) {
		return started, ctx.Err()
	}
	return started, current.err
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

// throttle slows down a background indexing job while clients are downloading modules.
type throttle struct {
	downloads func() uint64 // returns the node's count of module requests
	lastCount uint64
	lastCheck time.Time
}

// pause sleeps if clients have downloaded modules since the last check. It returns
// ctx.Err().
func (p *throttle) pause(ctx context.Context) error {
	if worked := time.Since(p.lastCheck); worked >= workSlice {
		count := p.downloads()
		if count != p.lastCount {
			task.Sleep(ctx, min(pauseFactor*worked, maxPause))
		}
		p.lastCount = count
		p.lastCheck = time.Now()
	}
	return ctx.Err()
}
