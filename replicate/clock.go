package replicate

import (
	"context"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// Now returns the cluster time, in UTC.
func (n *Node) Now() time.Time { return n.Proposer.now() }

// Now is shorthand for [Node.Now].
func (b Blocks) Now() time.Time { return b.proposer.now() }

// Now is shorthand for [Node.Now].
func (p Policies) Now() time.Time { return p.proposer.now() }

// Now is shorthand for [Node.Now].
func (r Retention) Now() time.Time { return r.proposer.now() }

// Now is shorthand for [Node.Now].
func (ts Tokens) Now() time.Time { return ts.proposer.now() }

func (p *Proposer) now() time.Time {
	now, _ := p.queue.now()
	return now.UTC()
}

// awaitClock delays a command that gets a timestamp until the cluster time is confirmed. A node can
// win an election just after its start, when it knows only its own clock. If the wait times out,
// the command gets the catalog's newest time. A tree head fails instead, as that would cut cooldowns.
func (p *Proposer) awaitClock(ctx context.Context, c catalog.Command) error {
	if !catalog.IsStamped(c) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, p.core.electionTime())
	defer cancel()
	for waiting := true; waiting; waiting = task.Sleep(ctx, 10*time.Millisecond) {
		if _, ok := p.queue.now(); ok {
			return nil
		}
	}

	switch c.(type) {
	case catalog.HeadCommand, catalog.PublishWithHeadCommand:
		return fmt.Errorf("the leader does not know the clocks of the other nodes yet: %w", artifact.ErrNoQuorum)
	}
	return nil
}

// CorrectStamps commits a [catalog.CorrectionCommand] if a timestamp in the future lacks one. It
// does nothing unless this node is the leader and can write.
func (p *Proposer) CorrectStamps(ctx context.Context) error {
	if p.core.checkWritable() != nil {
		return nil
	}

	stamp, err := p.catalog.Clock(ctx)
	now, ok := p.queue.now()
	if err != nil || !ok || !artifact.IsFuture(stamp, now) {
		return err
	}

	if actual, err := p.catalog.ActualTime(ctx, stamp, now); err != nil || !actual.Equal(now) {
		return err
	}
	return p.proposeAsLeader(ctx, catalog.CorrectionCommand{At: now.UnixMicro()})
}
