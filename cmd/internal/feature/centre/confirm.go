package centre

import (
	"context"
	"math"
	"slices"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate/catalog"
)

// A revocation or a removal waits until each edge has confirmed it. For example, a revocation adds
// row 18 to the audit log, which ends the waiting polls. An edge gets the mark 18, verifies its cached
// tokens again, and sends the next poll with that mark. That poll is the confirmation; see
// [edge.Poll.Confirms]. It may reach any node, so the waiting node keeps asking its peers.

const (
	// confirmWait is the time within which a change reaches an edge whose link works.
	confirmWait = 10 * time.Second
	// recordTimeout limits how long the first poll with a token waits for a quorum.
	recordTimeout = time.Second
)

// Silent waits until all running edges have confirmed the changes that this node has applied, and
// returns those that have not. They count as silent until they do.
func (s *Server) Silent(ctx context.Context) []api.Edge { return s.SilentAfterRotation(ctx, "") }

// SilentAfterRotation is like [Server.Silent]. The edges with the rotated token can no longer poll, so
// they confirm the change in another way; see lockout.go.
func (s *Server) SilentAfterRotation(ctx context.Context, rotated string) []api.Edge {
	ctx = context.WithoutCancel(ctx) // after a cancellation, there would seem to be no edges
	began := time.Now()

	change, _, markErr := s.mark(ctx, 0)
	if markErr != nil { // the catalog is damaged, which is reported as a separate problem
		change.Audit = math.MaxInt64
	}

	for ; ; time.Sleep(watchEvery) {
		s.refresh(ctx, 0)

		silent := slices.DeleteFunc(s.summaries(ctx, change.Audit, rotated), func(e api.Edge) bool {
			return !hasSilentInstance(e)
		})
		if markErr != nil {
			return silent
		}
		if len(silent) == 0 || time.Since(began) > confirmWait {
			s.roster.noteOverdue(change.Audit)
			return silent
		}
	}
}

// KnownSilent returns the edge with the named token if it is silent already. It does not wait for a
// confirmation.
func (s *Server) KnownSilent(ctx context.Context, token string) []api.Edge {
	return slices.DeleteFunc(s.List(ctx), func(e api.Edge) bool { return e.Name != token || !hasSilentInstance(e) })
}

func hasSilentInstance(e api.Edge) bool { return e.Silent > 0 || e.State == api.EdgeSilent }

// notePoll adds a poll to the roster. refusal is the error with which this node responds, if any.
func (s *Server) notePoll(r request, q edge.Poll, arrived time.Time, refusal error) {
	p := lastPoll{Report: q.Report, Name: r.name(), at: arrived}
	p.Refused = refusal != nil
	p.Failing = p.Refused || q.FollowsFailure()
	if !p.Refused && q.Confirms() && q.Mark.Cluster == s.config.Replica.Cluster() {
		p.Confirmed = q.Mark.Audit
	}
	s.roster.receive(p)
}

// recordFirstUse commits the first use of an edge's token at once. A node that has no roster, as after
// a restore, then still knows that the edge exists.
func (s *Server) recordFirstUse(r request) {
	ctx, cancel := context.WithTimeout(r.Context(), recordTimeout)
	defer cancel()

	replica := s.config.Replica
	t, err := replica.Catalog.TokenByID(ctx, catalog.TokenID(r.name()))
	if err == nil && t.Used.IsZero() {
		err = replica.Tokens.TokensUsed(ctx, replica.Now(), []string{t.ID()})
	}
	if err != nil { // the next poll tries again
		s.config.Log.Debug("the first use of an edge's token is not recorded yet", "edge", r.name(), "err", err)
	}
}
