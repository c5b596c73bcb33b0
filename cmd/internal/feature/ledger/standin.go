package ledger

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/replicate/peer"
)

// standInWait is how long a query waits for a copy to be read.
const standInWait = 2 * nodeTimeout

// askFunc runs a query against the rows of one node.
type askFunc func(context.Context, nodeQuery) (nodeAnswer, error)

// queryStandIn answers for a node that has failed with cause, from this node's copy of its rows. The
// result always has a warning, because that node may be partitioned, and still serve clients.
func (s *Recorder) queryStandIn(m peer.Member, cause error,
	query func(askFunc) (ledger.Answer, error)) ledger.Answer {
	a, until, err := s.queryCopy(m, query)
	reason := artifact.PublicText(cause, maxErrorText)

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ledger.Answer{Warnings: []string{"no response, so its rows are missing: " + reason}}
	case err != nil:
		reason += "; " + artifact.PublicText(err, maxErrorText)
		return ledger.Answer{Warnings: []string{"no response, so its rows are missing: " + reason}}
	case until.IsZero():
		a.Warnings = append(a.Warnings, "no response, and its copy is damaged, so rows may be missing: "+reason)
	default:
		a.Warnings = append(a.Warnings, "no response, so its rows after "+formatTime(until)+" may be missing: "+reason)
	}
	return a
}

// queryCopy returns [fs.ErrNotExist] if no copy has the rows that query selects.
func (s *Recorder) queryCopy(m peer.Member,
	query func(askFunc) (ledger.Answer, error)) (a ledger.Answer, until time.Time, err error) {
	if m.ID == "" || s.copies == nil {
		return a, until, fs.ErrNotExist
	}

	a, err = query(func(ctx context.Context, q nodeQuery) (_ nodeAnswer, err error) {
		if q.Kind == ledger.Wanted {
			return nodeAnswer{}, fs.ErrNotExist
		}

		waitCtx, cancel := context.WithTimeout(ctx, standInWait)
		defer cancel()
		var standIn *ledger.Ledger
		if standIn, until, err = s.copies.Of(m.ID).StandIn(waitCtx); err != nil {
			return nodeAnswer{}, err
		}
		const noSkew = 0
		return q.run(ctx, standIn, noSkew)
	})
	return a, until, err
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
