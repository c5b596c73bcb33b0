package server

import (
	"context"

	"modmirror/mirror/guard"
	"modmirror/mirror/remote/edge"
)

// centreFindings implements [guard.Centre] for an edge.
type centreFindings struct{ o *obedience }

func (c centreFindings) Epoch() uint64  { return c.o.link.FindingsEpoch() }
func (c centreFindings) IsSource() bool { return true }
func (c centreFindings) Briefs() bool   { return c.o.link.IsBriefed() }

func (c centreFindings) Findings(path string) (*guard.Findings, error) {
	return c.o.link.Findings(path), c.o.n.adopter.CheckProtocol()
}

// briefedSite implements [edge.Site]. The mirror opens after it is made, and before it is used.
type briefedSite struct {
	n    *Node
	next int64 // the seq of the first change that Grown has not returned
}

func newBriefedSite(n *Node) *briefedSite {
	next, _ := n.replica.Catalog.Root()
	return &briefedSite{n, next}
}

func (s *briefedSite) Modules(ctx context.Context, prefix string) ([]string, error) {
	return s.n.replica.Catalog.AllModules(ctx, prefix)
}

func (s *briefedSite) Grown(ctx context.Context) (paths []string, _ error) {
	for c, err := range s.n.replica.Catalog.Changes(ctx, s.next) {
		if err != nil { // the caller starts again with all modules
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
	return s.n.mirror.Guard().RulesEpoch(), policy
}

func (s *briefedSite) MayHaveFindings(ctx context.Context, path string) bool {
	return s.n.mirror.Guard().MayHaveFindings(ctx, path)
}

func (s *briefedSite) TakeBriefing(ctx context.Context, path string, b edge.Briefing) error {
	return s.n.mirror.TakeBriefing(ctx, path, b)
}
