package guard

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/policy"
)

// Findings are the facts about one module that a site needs, besides the rules, to decide as its
// centre does. The centre makes them with [Guard.Survey]. The keys of all maps are versions.
type Findings struct {
	// Fixes has the versions that fix a flaw of another one, each with the end of its hold, or zero.
	Fixes map[string]time.Time `json:"fixes,omitempty"`
	// Commits has the commits that a refused version shares with another one.
	Commits map[string]string `json:"commits,omitempty"`
	// Refused has the refusals that a site cannot derive: holds, and rules about other paths.
	// It also has the key [Latest], if no version is left for @latest.
	Refused map[string]Verdict `json:"refused,omitempty"`
	// Retracted has the stored versions that lists leave out, because a refused version retracts them.
	Retracted []string `json:"retracted,omitempty"`
}

// Latest is the key of the verdict on @latest.
const Latest = "latest"

// IsZero reports whether the rules alone decide about the module.
func (f Findings) IsZero() bool {
	return len(f.Fixes)+len(f.Commits)+len(f.Refused)+len(f.Retracted) == 0
}

// Completing returns f with the commits that only older has. It is for a survey during an outage,
// which may have missed them. Older fixes do not count, because a new hold may refuse them.
func (f Findings) Completing(older Findings) Findings {
	if len(older.Commits) > 0 {
		all := maps.Clone(older.Commits)
		maps.Copy(all, f.Commits)
		f.Commits = all
	}
	return f
}

// Verdict is the centre's refusal of a version.
type Verdict struct {
	Rule    string    `json:"rule,omitempty"` // "": the version is removed
	Reason  string    `json:"reason"`
	Contact string    `json:"contact,omitempty"`
	Since   time.Time `json:"since"`
	Until   time.Time `json:"until,omitzero"` // the end of a hold
}

// Centre is the mirror whose rules a site obeys. Every request calls its methods, so they must not
// block.
type Centre interface {
	// Epoch returns a number that rises after findings have changed.
	Epoch() uint64
	// Findings returns the findings about a module, or nil. An error means that this node cannot
	// enforce the rules of the centre.
	Findings(path string) (*Findings, error)
	// IsSource reports whether the centre is also the [Source], as on an edge.
	IsSource() bool
	// Briefs reports whether the centre is the Source, and is new enough to send findings.
	Briefs() bool
}

// ByCentre is the actor of the rules that a site has adopted.
const ByCentre = "the centre"

// isEdge reports whether this node fetches from a centre that has applied the rules already.
func (g *Guard) isEdge() bool { return g.config.Centre != nil && g.config.Centre.IsSource() }

// findings returns the centre's findings about the module. They are zero on other nodes.
func (m Module) findings() Findings {
	if m.fromCentre == nil {
		return Findings{}
	}
	return *m.fromCentre
}

// IsRetracted reports whether the centre leaves an allowed version out of its list.
func (m Module) IsRetracted(version string) bool {
	return m.fromCentre != nil && slices.Contains(m.fromCentre.Retracted, version)
}

// CentreRetracts reports whether the caller must use IsRetracted, and not the go.mod of this node's
// newest version. The centre may have a newer version, with other retractions.
func (m Module) CentreRetracts(newest string) bool {
	centre, removed := m.guard.config.Centre, m.removed[names.VersionKey(newest)]
	return centre != nil && centre.Briefs() && (removed == nil || removed.By == ByCentre)
}

// CheckLatest returns the centre's refusal of @latest. Without this check, a site would answer with
// an older @latest.
func (m Module) CheckLatest() error { return m.checkVerdict(Latest) }

// checkVerdict returns the centre's refusal of a version, if it is still in force.
func (m Module) checkVerdict(version string) error {
	v, ok := m.findings().Refused[version]
	switch enforcer := m.guard.config.Policy; {
	case !ok || !v.Until.IsZero() && !enforcer.Now().Before(v.Until):
		return nil
	case v.Rule == "":
		return &artifact.RemovedError{Removal: artifact.Removal{Module: m.At(version), Time: v.Since, Reason: v.Reason}}
	default:
		return &artifact.RefusedError{Module: m.At(version), Policy: enforcer.Version(), Rule: v.Rule, Reason: v.Reason,
			Contact: v.Contact, Since: v.Since, Until: v.Until}
	}
}

// askCentre returns the centre's refusal of a stored version, if its list has a fix that the findings
// do not have yet. Other requests need not wait for the centre.
func (s *fixSearch) askCentre(listed []string) error {
	mv := s.At(s.version)
	isNewFix := func(v string) bool {
		_, known := s.findings().Fixes[v]
		return !known && slices.ContainsFunc(s.flaws, func(f policy.Flaw) bool { return f.IsFixedBy(mv, v, *s.facts) })
	}
	if !slices.ContainsFunc(listed, isNewFix) {
		return nil
	}

	_, err := s.guard.config.Source.Resolve(s.asking, mv)
	if errors.Is(err, artifact.ErrWithheld) {
		return err
	}
	if isOutage(err) {
		s.outage = err
	}
	return nil
}

// MayHaveFindings reports whether the survey of a module can find anything but holds.
func (g *Guard) MayHaveFindings(ctx context.Context, path string) bool {
	m, err := g.Module(ctx, path)
	return err != nil || m.fromCentre != nil || len(m.removed)+len(m.blocked) > 0 || m.isSelective() ||
		g.config.Private.IsPrivate(path)
}
