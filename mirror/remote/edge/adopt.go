package edge

import (
	"context"
	"encoding/hex"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/base/task"
	"modmirror/mirror/remote/rules"
)

// signedRules is a signed set of rules that has been received from the centre but not yet passed to
// [Config.Adopt].
type signedRules struct {
	signed, body []byte
	key          note.Verifier
}

// queueRules queues the centre's latest rules for [Config.Adopt], replacing any that are still
// waiting.
func (c *Client) queueRules(st rules.Statement, pending signedRules) {
	c.updateLink(func(s *linkState) {
		s.newestRules = st
		s.rulesDigest = hex.EncodeToString(st.Digest[:])
		if s.rulesPendingSince.IsZero() {
			s.rulesPendingSince = time.Now()
		}

		// Empty the channel first, so that the send cannot block.
		select {
		case <-c.pendingRules:
		default:
		}
		c.pendingRules <- pending
	})
}

// awaitAdoption waits until the queued rules are in force, or so late that [Report.Behind] says so.
// Otherwise the next poll would confirm rules that the edge does not enforce yet.
func (c *Client) awaitAdoption(ctx context.Context) {
	const checkEvery = 10 * time.Millisecond
	for {
		since := c.state().rulesPendingSince
		if since.IsZero() || secondsSince(since) > 0 || !task.Sleep(ctx, checkEvery) {
			return
		}
	}
}

// adoptRules passes queued rules to [Config.Adopt] until ctx is done. It runs in its own goroutine,
// so that a slow disk or the download of an advisory feed cannot delay the polls of the centre,
// which deliver revocations.
func (c *Client) adoptRules(ctx context.Context) {
	for {
		var pending signedRules
		select {
		case <-ctx.Done():
			return
		case pending = <-c.pendingRules:
		}

		err := c.config.Adopt(ctx, pending.signed, pending.body, pending.key)
		c.briefer.wake.Notify()
		if err != nil && ctx.Err() == nil && c.state().adoptErr == nil {
			c.config.Log.Error("cannot adopt the rules of the primary mirror", "err", err)
		}

		c.updateLink(func(s *linkState) {
			s.adoptErr = err
			if err == nil && len(c.pendingRules) == 0 {
				s.rulesPendingSince = time.Time{}
			}
		})
		if err != nil && task.Sleep(ctx, time.Second) {
			// Clear the digest, so that the next poll downloads the rules again and Adopt is
			// retried.
			c.updateLink(func(s *linkState) { s.rulesDigest = "" })
		}
	}
}
