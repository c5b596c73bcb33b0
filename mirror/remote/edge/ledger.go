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

	// A node of the centre answers before it has saved the rows, and a crash loses its last five
	// seconds. So each batch is sent once more.
	repeatAfter = 10 * time.Second
	maxRepeats  = 32 // limit of batches that wait to be sent again; beyond it, the oldest is dropped
)

// sentBatch is a batch of rows that was sent once, and waits to be sent again.
type sentBatch struct {
	rows []ledger.Row
	at   time.Time
}

// sendLedger sends changed rows until ctx ends. It sends all rows after a start, because it does
// not know which have arrived, and after a restore of the centre, because a backup has no ledger.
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
		if failures == 2 && ctx.Err() == nil { // a single failure needs no operator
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

// leave saves the tokens, sends the last rows, and tells the centre that this edge stops on purpose.
func (c *Client) leave(ctx context.Context) {
	_ = c.tokens.save() // keepSaved has logged a failing disk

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
		_, _ = c.call(ctx, PollPath, leaveTime, q, new(News)) // otherwise the centre lists this edge as silent
	} else if unsent := c.Status().Unsent; unsent > 0 {
		c.config.Log.Warn("the centre may lack rows of the ledger until this edge starts again with the same data directory",
			"rows", unsent, "err", err)
	}
}
