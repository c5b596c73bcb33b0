package centre

import (
	"context"
	"crypto/sha256"
	"net/http"
	"strings"

	"modmirror/mirror/remote/edge"
)

// After a rotation without an overlap, an edge cannot confirm the change: its polls get 401. It then
// stops serving private modules, and retries with the revoked secret. Such a retry shows that the
// link works and that the refusal has arrived, so the edge counts as locked out.
//
// The sender may be a thief of that secret. So a retry only marks an instance that the roster has,
// and confirms no other change.

// noteLockout updates the roster if r, whose credential was refused, is such a retry.
func (s *Server) noteLockout(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != edge.PollPath {
		return
	}
	ctx := r.Context()
	name, ok := s.edgeOfRevoked(ctx, strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
	if !ok {
		return
	}

	var q edge.Poll
	req := request{Request: r}
	if req.readBody(w, maxSmall) != nil || req.decode(&q) != nil {
		return // the edge then counts as silent
	}
	mark, _, err := s.mark(ctx, markAge)
	if err != nil {
		return // the catalog reports its own damage
	}

	if q.FollowsFailure() || q.Report.Stopped {
		s.gather(ctx, gatherEvery) // the instance may have polled only other nodes so far
		s.roster.change(func(p *lastPoll) {
			if p.Name == name && p.Instance == q.Report.Instance {
				p.LockedOut = max(p.LockedOut, mark.Audit)
			}
		})
	}
}

// edgeOfRevoked returns the name of the edge token that had a secret before a rotation. After an
// error, ok is false.
func (s *Server) edgeOfRevoked(ctx context.Context, secret string) (name string, ok bool) {
	stored := s.config.Replica.Catalog
	if isRevoked, _ := stored.IsRevoked(ctx, sha256.Sum256([]byte(secret))); !isRevoked {
		return "", false
	}

	_, rest, _ := strings.Cut(secret, "_")
	id, _, _ := strings.Cut(rest, "_")
	t, err := stored.TokenByID(ctx, id)
	return t.Name, err == nil && t.Edge
}
