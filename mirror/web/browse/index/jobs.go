package index

import (
	"context"
	"sync"
	"time"
)

// While clients download, a job rests restFactor times as long as it has worked.
const (
	workSlice  = 10 * time.Millisecond
	restFactor = 9
	maxRest    = 3 * time.Second
)

// jobs runs the work of an index. There are several jobs, so that new paths never wait for a large zip.
type jobs struct {
	downloads func() uint64
	ctx       context.Context
	cancel    context.CancelFunc
	running   sync.WaitGroup

	mu                                    sync.Mutex
	follower, privateReader, publicReader *job // guarded by mu; nil: not running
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

// run starts work unless the job in slot is running. It waits for the end of the job or of ctx.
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

// age returns how long the job in slot has run, or 0.
func (j *jobs) age(slot **job) time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()

	if *slot == nil {
		return 0
	}
	return time.Since((*slot).start)
}

// pace slows a job down while clients download.
type pace struct {
	downloads func() uint64
	seen      uint64
	since     time.Time
}

// rest sleeps if clients have downloaded during the last slice of work. It returns the error of ctx.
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
