package receive

import (
	"context"

	"modmirror/cmd/internal/api"
	"modmirror/replicate/catalog"
)

// confirmed calls adopt, and returns the nodes that lack a restriction that it has added. Each bundle
// repeats the earlier restrictions, which must not fail every import while a node is down.
func (s *Server) confirmed(ctx context.Context, adopt func() error) (c api.Confirmation, _ error) {
	before, err := s.lastRestriction(ctx)
	if err != nil {
		return c, err
	}
	if err := adopt(); err != nil {
		return c, err
	}

	after, err := s.lastRestriction(ctx)
	if after > before {
		c.Unconfirmed = s.Confirm(ctx)
	}
	return c, err
}

// lastRestriction returns the number of the newest audit entry that can make a node refuse a version.
func (s *Server) lastRestriction(ctx context.Context) (last int64, _ error) {
	summary, err := s.Raft.Replica.Catalog.AuditSummary(ctx)
	for _, count := range summary.Actions {
		switch count.Action {
		case catalog.ActionRemove, catalog.ActionBlock, catalog.ActionDisown, catalog.ActionPolicyApply:
			last = max(last, count.Last)
		}
	}
	return last, err
}

// reportLagging reports the nodes that may still serve what the bundle refuses.
func (p *part) reportLagging(c api.Confirmation) {
	for _, n := range c.Unconfirmed {
		p.reportProblem(Lagging, "node "+n.Name, "it has not applied the bundle's rules or removals")
	}
}
