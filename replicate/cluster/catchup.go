package cluster

import (
	"context"
	"errors"
	"time"

	"modmirror/mirror/base/task"
)

// catchUpWait is how long a starting node waits for a leader before it gives up and serves the
// modules that it has stored.
const catchUpWait = 10 * time.Second

var errBehind = errors.New("this node has just started, and has not caught up with its cluster yet")

// CheckCaughtUp returns an error until a restarted node has applied everything that was committed
// at its boot, and has asked all peers for their status. Until then it would offer fewer versions
// than its peers, and fetch artifacts that they already store.
func (c *Cluster) CheckCaughtUp() error {
	if c.caughtUp.Load() {
		return nil
	}
	return errBehind
}

// catchUp blocks until the node has caught up with the leader. If no leader responds, it gives up
// and lets the node serve anyway, because clients may have no other node to turn to.
func (c *Cluster) catchUp(ctx context.Context) {
	defer c.caughtUp.Store(true)

	for attempt := 0; ; attempt++ {
		if c.Raft.awaitCatchUp(ctx) || ctx.Err() != nil {
			return
		}

		if _, ok := c.Raft.Members.LeaderStatus(); !ok {
			c.config.Log.Warn("the other nodes do not respond; this node serves its stored modules",
				"waited", catchUpWait)
			return
		}
		if attempt == 0 {
			c.config.Log.Info("this node is behind the leader of its cluster; it is ready once it has caught up")
		}
	}
}

// awaitCatchUp waits at most catchUpWait for the node to catch up, and reports whether it has.
func (l *RaftLog) awaitCatchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()

	for l.Sync(ctx) != nil || !l.Members.allAsked() {
		if !task.Sleep(ctx, 50*time.Millisecond) {
			return false
		}
	}
	return true
}
