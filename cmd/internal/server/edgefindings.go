package server

import (
	"context"
	"errors"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate/sites"
)

// centreFindings gives an edge's guard the facts that the centre has reported about each module,
// so that both refuse the same versions. It implements [guard.Centre].
type centreFindings struct {
	link        *edge.Client
	centreRules *sites.Site
}

func (c centreFindings) Epoch() uint64  { return c.link.FindingsEpoch() }
func (c centreFindings) IsSource() bool { return true }
func (c centreFindings) Briefs() bool   { return c.link.IsBriefed() }

func (c centreFindings) Findings(path string) (*guard.Findings, error) {
	return c.link.Findings(path), c.centreRules.CheckProtocol()
}

// edgeSite connects the [edge.Client], which talks to the centre, to this node. It lists the
// modules that the edge stores, and passes the centre's report on each module (a "briefing") to the
// mirror. It implements [edge.LocalMirror].
//
// It is created before the mirror is opened, but its methods are called only afterwards.
type edgeSite struct {
	n    *Node
	next int64 // sequence number at which the next call to Grown starts
}

func newEdgeSite(n *Node) *edgeSite {
	next, _ := n.replica.Catalog.Root()
	return &edgeSite{n: n, next: next}
}

func (s *edgeSite) Modules(ctx context.Context, prefix string) ([]string, error) {
	return s.n.replica.Catalog.AllModules(ctx, prefix)
}

// Grown returns the paths of the modules that have changed in the catalog since the last call.
func (s *edgeSite) Grown(ctx context.Context) (paths []string, _ error) {
	for c, err := range s.n.replica.Catalog.Changes(ctx, s.next) {
		// After an error, the caller rescans all modules, so the remaining changes can be skipped.
		if err != nil {
			s.next, _ = s.n.replica.Catalog.Root()
			return nil, err
		}
		paths = append(paths, c.Manifest.Module.Path)
		s.next = c.Seq + 1
	}
	return paths, nil
}

func (s *edgeSite) Rules() (epoch uint64, policy int64) {
	if r := s.n.rules.centreRules.Current(); r != nil {
		policy = r.Policy.Version
	}
	return s.n.modules.guard.RulesEpoch(), policy
}

func (s *edgeSite) MayHaveFindings(ctx context.Context, path string) bool {
	return s.n.modules.guard.MayHaveFindings(ctx, path)
}

// TakeBriefing stores the list, @latest and "not found" answers that the centre has sent about a
// module, and fetches the go.mod of b.Newest. The edge needs them to serve requests while the
// centre is unreachable.
func (s *edgeSite) TakeBriefing(ctx context.Context, path string, b edge.Briefing) error {
	errs := []error{s.n.modules.resolver.AdoptListing(ctx, path, b.List, b.Latest)}
	for _, mv := range b.Absent {
		errs = append(errs, s.n.modules.resolver.AdoptAbsence(ctx, mv))
	}

	if b.Newest != "" {
		err := s.n.modules.fetcher.Acquire(ctx, module.Version{Path: path, Version: b.Newest}, artifact.Mod)
		errs = append(errs, mirror.IgnoreExpected(err))
	}
	return errors.Join(errs...)
}
