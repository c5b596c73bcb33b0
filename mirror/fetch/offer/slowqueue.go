package offer

import (
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// A bot can list hundreds of modules in a minute, and an upstream may have a quota. So a node stores
// queueBurst listed versions at once, and then one in each queuePace.
const (
	queueBurst = 4
	queuePace  = 10 * time.Second
)

var errNoTurn = errors.New("the slow queue has no free turn")

// slowQueue paces the fetches that no client has requested. Only a job that needs the network uses a
// turn, so a version that a client has stored in the meantime delays no other.
type slowQueue struct {
	brake *retry.Brake
	pace  *rate.Limiter
	head  task.Semaphore // lock; held by the job that has waited longest
}

func newSlowQueue(brake *retry.Brake) *slowQueue {
	return &slowQueue{
		brake: brake,
		pace:  rate.NewLimiter(rate.Every(queuePace), queueBurst),
		head:  make(task.Semaphore, 1),
	}
}

// takeTurn returns errNoTurn, or permits the requests for one version. The caller must then call end
// after them. While the brake is on, there is no turn.
func (q *slowQueue) takeTurn() (end func(), _ error) {
	if q.brake.IsOn() || !q.pace.Allow() {
		return nil, errNoTurn
	}

	end, _ = q.brake.Begin() // a 429 that these requests cause must not fail a client
	return end, nil
}

// run calls job until it returns anything but errNoTurn, or ctx ends. It returns the last error.
func (q *slowQueue) run(ctx context.Context, job func() error) error {
	if err := job(); !errors.Is(err, errNoTurn) || !q.head.Acquire(ctx) {
		return err
	}
	defer q.head.Release()

	for {
		if err := job(); !errors.Is(err, errNoTurn) || !task.Sleep(ctx, time.Second) {
			return err
		}
	}
}
