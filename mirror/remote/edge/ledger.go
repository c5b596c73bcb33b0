package edge

import (
	"context"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
)

const (
	sendEvery = time.Second
	leaveTime = 3 * time.Second

	// The centre acknowledges ledger rows before saving them, so a crash there can lose the last
	// five seconds of rows. To cover that, each batch is sent a second time after repeatAfter.
	repeatAfter = 10 * time.Second
	maxRepeats  = 32 // maximum number of batches waiting to be resent; the oldest is dropped first
)

// sentBatch is a batch of rows that was sent once, and waits to be sent again.
type sentBatch struct {
	rows []ledger.Row
	at   time.Time
}

// sendLedger sends changed ledger rows to the centre until ctx is done. At startup it sends all
// rows, because it does not know which ones arrived earlier. It does the same after the centre is
// restored, because backups do not include the ledger.
func (c *Client) sendLedger(ctx context.Context) {
	if c.config.Ledger == nil || c.config.Ledger.MarkUnsent(ctx) != nil {
		return
	}

	failures := 0
	cluster := ""
	for artifact.Sleep(ctx, sendEvery) {
		link := c.state()
		if !link.works() {
			continue
		}

		restored := cluster != "" && cluster != link.mark.Cluster
		if restored && c.config.Ledger.MarkUnsent(ctx) != nil {
			return
		}
		cluster = link.mark.Cluster

		err := c.flush(ctx)
		if err == nil {
			err = c.repeat(ctx)
		}

		failures++
		if err == nil {
			failures = 0
		}
		if failures == 2 && ctx.Err() == nil { // an isolated failure is not worth a warning
			c.config.Log.Warn("cannot send the ledger to the centre; the rows wait", "err", err)
		}

		c.update(func(s *linkState) {
			if err == nil {
				s.backlog = time.Time{}
			} else if s.backlog.IsZero() {
				s.backlog = time.Now()
			}
		})
	}
}

// flush sends the rows that have changed.
func (c *Client) flush(ctx context.Context) (err error) {
	send := func(rows []ledger.Row) error {
		if err := c.sendRows(ctx, rows); err != nil {
			return err
		}

		c.sent = append(c.sent, sentBatch{rows, time.Now()})
		if len(c.sent) > maxRepeats {
			c.sent = slices.Delete(c.sent, 0, 1)
		}
		return nil
	}

	for more := c.config.Ledger != nil; more && err == nil; {
		more, err = c.config.Ledger.Send(MaxRows, send)
	}
	return err
}

// repeat sends each batch a second time, once repeatAfter has passed.
func (c *Client) repeat(ctx context.Context) error {
	for len(c.sent) > 0 && time.Since(c.sent[0].at) >= repeatAfter {
		if err := c.sendRows(ctx, c.sent[0].rows); err != nil {
			return err
		}
		c.sent = slices.Delete(c.sent, 0, 1)
	}
	return nil
}

func (c *Client) sendRows(ctx context.Context, rows []ledger.Row) error {
	_, err := c.call(ctx, LedgerPath, slowTimeout, Batch{Instance: c.instance, Now: time.Now(), Rows: rows},
		&struct{}{})
	return err
}

// leave saves the tokens, sends the remaining ledger rows, and tells the centre that this edge is
// shutting down cleanly.
func (c *Client) leave(ctx context.Context) {
	_ = c.tokens.save() // best effort; keepSaved logs disk errors

	ctx, cancel := context.WithTimeout(ctx, leaveTime)
	defer cancel()

	link := c.state()
	err := link.err
	if link.works() {
		err = c.flush(ctx)
	}

	if link.works() && err == nil {
		q := Poll{Rules: link.digest, Mark: link.mark, Report: c.report(link)}
		q.Report.Stopped = true
		// Best effort: if this last poll fails, the centre merely lists this edge as silent.
		_, _ = c.call(ctx, PollPath, leaveTime, q, new(News))
	} else if unsent := c.Status().Unsent; unsent > 0 {
		c.config.Log.Warn("the centre may lack rows of the ledger until this edge starts again with the same data directory",
			"rows", unsent, "err", err)
	}
}
