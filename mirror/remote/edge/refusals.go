package edge

import (
	"context"

	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/ledger"
)

// maxQueuedRefusals limits the refusals waiting to be sent to the centre. Any more are dropped from
// the queue, but the ledger still records them.
const maxQueuedRefusals = 1000

// Refused queues a refused request for the centre, which reports it to its --refusals-to
// destination. It does not block.
func (c *Client) Refused(r ledger.Refusal) {
	select {
	case c.refusals <- r.Cleaned():
	default:
	}
}

// sendRefusals periodically sends the queued refusals to the centre until ctx is done.
func (c *Client) sendRefusals(ctx context.Context) {
	var unsent []ledger.Refusal
	for task.Sleep(ctx, sendEvery) {
		for len(c.refusals) > 0 && len(unsent) < MaxRefusals {
			unsent = append(unsent, <-c.refusals)
		}
		if len(unsent) == 0 || !c.state().isUp() {
			continue
		}

		if err := c.sendBatch(ctx, Batch{Refusals: unsent}); err == nil {
			unsent = nil
		}
	}
}
