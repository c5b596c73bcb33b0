package replicate

import (
	"context"

	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// Until returns a context that is canceled once done returns true. It calls done at the start, and
// whenever entries have been applied. The caller must call stop.
func (r Reader) Until(ctx context.Context, done func() bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopped := make(chan struct{})

	go func() {
		defer close(stopped)
		defer cancel()

		for applied := r.Wake(); !done(); applied = r.Wake() {
			if !task.Await(ctx, applied) {
				return
			}
		}
	}()

	return ctx, func() {
		cancel()
		<-stopped
	}
}

// untilApplied calls write, which commits a command. On a follower, it succeeds as soon as
// isApplied finds the command's effect in this node's catalog. That can be a whole round trip
// before the leader's response arrives; see [raftadapter].
func (p *Proposer) untilApplied(ctx context.Context, isApplied func() bool, write func(context.Context) error) error {
	if p.core.isLeader() {
		return write(ctx)
	}

	ctx, stop := p.progress.catalog.Until(ctx, isApplied)
	err := write(ctx)
	stop()

	if err != nil && isApplied() {
		p.commits.reset()
		fault.Point(fault.LeaderSaid)
		return nil
	}
	return err
}

// commitUntil is like [Proposer.commit], but can return sooner; see [Proposer.untilApplied].
func (p *Proposer) commitUntil(ctx context.Context, c catalog.Command, isApplied func() bool) error {
	return p.untilApplied(ctx, isApplied, func(ctx context.Context) error { return p.commit(ctx, c) })
}
