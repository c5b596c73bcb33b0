package resolve

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/retry"
)

// send sends a request to the source. It retries after an isolated failure, which must not make the
// go command select an older version.
func (r *Resolver) send(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	defer leaveSlotAfter(ctx, r.config.Flights.FetchBudget)()

	start := time.Now()
	reply, err := retry.Briefly(ctx, r.config.Retry, func(ctx context.Context) (artifact.Reply, error) {
		return r.config.Upstream.Ask(ctx, q)
	})
	if r.Source(q.Module.Path).IsRelay && retry.Of(err) != nil && time.Since(start) >= r.config.Flights.FetchBudget {
		// The centre has waited for the git host. A retry would make the client wait as long again.
		err = artifact.WithText(context.DeadlineExceeded, err.Error())
	}
	if err != nil {
		return artifact.Reply{}, retry.ExplainTimeout(ctx, r.config.Log, "the source", err)
	}
	return reply, nil
}

// leaveSlotAfter frees the slot of the flight after d, unless stop is called first. A clone can take
// hours, and the requests for one large repository must not hold up all other modules.
func leaveSlotAfter(ctx context.Context, d time.Duration) (stop func()) {
	left := make(chan struct{})
	timer := time.AfterFunc(d, func() {
		fairshare.Held(ctx).Leave()
		close(left)
	})

	return func() {
		if !timer.Stop() {
			<-left
		}
	}
}

// newEntry returns the entry for the reply of a source or a peer.
func newEntry(op artifact.Op, reply artifact.Reply) *entry {
	e := &entry{versions: reply.Versions, validAt: reply.AsOf, staleness: reply.Staleness}
	if op != artifact.OpList {
		e.answer, e.heldCount = NewInfo(reply.Info), upstreamOnly
	}
	return e
}

// parseEntry validates a response that a peer has sent, or that was stored. Its age is left unknown.
func parseEntry(op artifact.Op, path string, body []byte) (*entry, error) {
	reply, err := artifact.ParseReply(artifact.Question{Op: op, Module: module.Version{Path: path}}, body, time.Time{})
	if err != nil {
		return nil, err
	}
	return newEntry(op, reply), nil
}
