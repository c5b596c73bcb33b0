package server

import (
	"context"

	"modmirror/mirror/guard"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate/sites"
)

// centreFindings implements [guard.Centre] for an edge.
type centreFindings struct {
	link    *edge.Client
	adopter *sites.Site
}

func (c centreFindings) Epoch() uint64  { return c.link.FindingsEpoch() }
func (c centreFindings) IsSource() bool { return true }
func (c centreFindings) Briefs() bool   { return c.link.IsBriefed() }

func (c centreFindings) Findings(path string) (*guard.Findings, error) {
	return c.link.Findings(path), c.adopter.CheckProtocol()
}

// briefedSite implements [edge.Site]. It is created before the mirror is opened, but its methods
// are called only afterwards.
type briefedSite struct {
	n    *ruleLayer
	next int64 // sequence number at which the next call to Grown starts
}

func newBriefedSite(n *ruleLayer) *briefedSite {
	next, _ := n.replica.Catalog.Root()
	return &briefedSite{n, next}
}

func (s *briefedSite) Modules(ctx context.Context, prefix string) ([]string, error) {
	return s.n.replica.Catalog.AllModules(ctx, prefix)
}

func (s *briefedSite) Grown(ctx context.Context) (paths []string, _ error) {
	for c, err := range s.n.replica.Catalog.Changes(ctx, s.next) {
		// After an error, the caller rescans all modules, so the remaining changes can be skipped.
		if err != nil {
			s.next, _ = s.n.replica.Catalog.Root()
			return nil, err
		}
		paths, s.next = append(paths, c.Manifest.Module.Path), c.Seq+1
	}
	return paths, nil
}

func (s *briefedSite) Rules() (epoch uint64, policy int64) {
	if r := s.n.adopter.Current(); r != nil {
		policy = r.Policy.Version
	}
	return s.n.later.mirror.Load().Guard().RulesEpoch(), policy
}

func (s *briefedSite) MayHaveFindings(ctx context.Context, path string) bool {
	return s.n.later.mirror.Load().Guard().MayHaveFindings(ctx, path)
}

func (s *briefedSite) TakeBriefing(ctx context.Context, path string, b edge.Briefing) error {
	return s.n.later.mirror.Load().TakeBriefing(ctx, path, b)
}
