package edge

import (
	"context"
	"errors"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/remote/records"
	"modmirror/replicate/sites"
)

// Findings gives an edge's guard the facts that the centre has reported about each module, so that
// both refuse the same versions.
func (e *Edge) Findings() guard.Centre { return centreFindings{e.Link, e.storage.Rules} }

type centreFindings struct {
	link        *edge.Client
	centreRules *sites.Site
}

func (c centreFindings) Epoch() uint64 { return c.link.FindingsEpoch() }
func (c centreFindings) Briefs() bool  { return c.link.IsBriefed() }

func (c centreFindings) Findings(path string) (*guard.Findings, error) {
	return c.link.Findings(path), c.centreRules.CheckProtocol()
}

// localMirror connects the [edge.Client], which talks to the centre, to this node. It lists
// the modules that the edge stores, and stores the centre's report on each module (a "briefing").
// It implements [edge.LocalMirror], whose methods are called only after [Edge.Start].
type localMirror struct {
	*Edge
	next int64 // sequence number at which the next call to Grown starts
}

func newLocalMirror(e *Edge) *localMirror {
	next, _ := e.storage.Replica.Catalog.Root()
	return &localMirror{Edge: e, next: next}
}

func (s *localMirror) Modules(ctx context.Context, prefix string) ([]string, error) {
	return s.storage.Replica.Catalog.AllModules(ctx, prefix)
}

// Grown returns the paths of the modules that have changed in the catalog since the last call.
func (s *localMirror) Grown(ctx context.Context) (paths []string, _ error) {
	for c, err := range s.storage.Replica.Catalog.Changes(ctx, s.next) {
		// After an error, the caller rescans all modules, so the remaining changes can be skipped.
		if err != nil {
			s.next, _ = s.storage.Replica.Catalog.Root()
			return nil, err
		}
		paths = append(paths, c.Manifest.Module.Path)
		s.next = c.Seq + 1
	}
	return paths, nil
}

func (s *localMirror) Rules() (epoch uint64, policy int64) {
	if r := s.storage.Rules.Current(); r != nil {
		policy = r.Policy.Version
	}
	return s.modules.Guard.RulesEpoch(), policy
}

func (s *localMirror) MayHaveFindings(ctx context.Context, path string) bool {
	return s.modules.Guard.MayHaveFindings(ctx, path)
}

// TakeBriefing stores the list, @latest and "not found" answers that the centre has sent about a
// module, and fetches the go.mod of b.Newest. The edge needs them to serve requests while the
// centre is unreachable.
func (s *localMirror) TakeBriefing(ctx context.Context, path string, b edge.Briefing) error {
	var errs []error
	if place := modfacts.ParsePlace(b.PackageCodes); place != modfacts.Module {
		errs = append(errs, s.modules.Resolver.Facts.NotePlace(ctx, path, place))
	}

	errs = append(errs, s.modules.Resolver.AdoptListing(ctx, path, b.List, b.Latest))
	for _, mv := range b.Absent {
		errs = append(errs, s.modules.Resolver.AdoptAbsence(ctx, mv))
	}

	if b.Newest != "" {
		err := s.modules.Fetcher.Acquire(ctx, module.Version{Path: path, Version: b.Newest}, artifact.Mod)
		errs = append(errs, mirror.IgnoreExpected(err))
	}
	return errors.Join(errs...)
}

// Primary returns the centre, for the comparison of its records with those of the edge.
func (e *Edge) Primary() records.Primary { return primary{e.Link} }

type primary struct{ link *edge.Client }

func (p primary) Cluster(context.Context) string { return p.link.Cluster() }
func (p primary) Provides(string) bool           { return true }

func (p primary) Sums(ctx context.Context, mv module.Version) (zip, mod string, err error) {
	zip, mod, _, err = p.link.Sums(ctx, mv)
	return zip, mod, err
}
