package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/guard/shadow"
)

// Module is a snapshot of the removals, malware blocks and policy rules for one module path.
type Module struct {
	guard *Guard
	epoch uint64 // the result of Guard.Epoch when the snapshot was taken
	path  string // the module path as the client spelled it
	// rulePath is the module path that the rules are matched against. It equals path, unless
	// [Guard.ModuleAs] was given an alias.
	rulePath string
	// twins lists other module paths for the same repository. Deny rules and advisories for those
	// paths apply to this module too.
	twins []string

	removed map[string]*artifact.RemovedError // keyed by names.VersionKey
	blocked map[string]*Block                 // keyed by names.VersionKey, or by allVersions
	// shadowed holds the errors for public versions that are refused because the path is now
	// private. It is keyed by the exact version.
	shadowed    map[string]*shadow.Error
	differences map[string]Difference // keyed by the exact version

	rules          *policy.Policy // nil if there is no policy
	facts          *policy.Facts  // gives the rules access to the current time and the advisories
	deniedVersions []string       // versions that deny rules list individually, not as a range
	fromCentre     *Findings      // the central mirror's findings about the module; may be nil
	survey         *Survey        // collects findings during [Guard.Survey]; otherwise nil

	moduleEpoch uint64 // the result of Catalog.ModuleEpoch; only set if there is a policy
}

// Module returns the removals, blocks and rules for a module path.
func (g *Guard) Module(ctx context.Context, path string) (Module, error) {
	return g.ModuleAs(ctx, path, Alias{})
}

// ModuleAs is like [Guard.Module], but matches the rules against the module's alias. A version must
// be allowed under both its path and its alias. The alias is subject to deny rules and advisories
// but needs no allow rule, since allow rules list the paths that clients request.
func (g *Guard) ModuleAs(ctx context.Context, path string, alias Alias) (m Module, err error) {
	m = Module{guard: g, epoch: g.Epoch(), path: path, rulePath: cmp.Or(alias.Path, path)}
	if m.removed, err = g.removalsOf(ctx, m.rulePath); err != nil {
		return m, err
	}

	if m.blocked, err = g.blocksOf(ctx, m.rulePath); err != nil {
		return m, err
	}

	if m.shadowed, err = g.config.Shadowed.Refused(ctx, path); err != nil {
		return m, err
	}
	m.differences = g.differencesOf(path)
	if g.config.Centre != nil {
		if m.fromCentre, err = g.config.Centre.Findings(path); err != nil {
			return m, err
		}
	}

	m.rules, err = g.config.Policy.Current(ctx)
	if m.rules != nil {
		m.facts = &g.config.Policy.Facts
		m.deniedVersions = m.rules.DeniedVersions(m.rulePath)
		m.twins = g.config.Private.Twins(m.rulePath)
		for _, twin := range m.twins {
			m.deniedVersions = append(m.deniedVersions, m.rules.DeniedVersions(twin)...)
		}

		m.moduleEpoch = g.config.Catalog.ModuleEpoch(path)
	}
	return m, err
}

// ForGraph returns the rules for the .info of an exact version. "go list -m all" requests it for each
// version in the module graph, also if no build needs the code. So a vulnerability or a licence does
// not refuse it. The exception is a private version, whose .info is fetched together with its zip.
func (m Module) ForGraph() Module {
	if m.rules != nil && !m.guard.config.Private.IsConfigured(m.path) {
		m.facts = new(*m.facts)
		m.facts.Unbuilt = true
	}
	return m
}

func (m Module) isForGraph() bool { return m.facts != nil && m.facts.Unbuilt }

// AllowsAll reports whether all versions are allowed.
func (m Module) AllowsAll() bool {
	return m.rules == nil && m.fromCentre == nil && len(m.removed)+len(m.blocked)+len(m.shadowed)+len(m.differences) == 0
}

// NextWaiverEnd returns when the next waiver expires, or the zero time if there is none.
// [Guard.Epoch] does not change when a waiver expires.
func (m Module) NextWaiverEnd() time.Time {
	if m.rules == nil {
		return time.Time{}
	}
	return m.rules.NextEnd(m.facts.Now())
}

// Now returns the time on the clock of the rules, or the zero time if there are none.
func (m Module) Now() time.Time {
	if m.rules == nil {
		return time.Time{}
	}
	return m.facts.Now()
}

// Learned returns a number that changes when the guard learns the age, the commit or the requirements
// of one of the module's versions. Checks that use only local data may then decide differently.
func (m Module) Learned() uint64 {
	g := m.guard
	return uint64(g.recordTimes.additions(m.path).Load() + g.commitByTag.additions(m.path).Load() +
		g.readiness.additions(m.path).Load())
}

// At returns the module's path paired with the given version.
func (m Module) At(version string) module.Version {
	return module.Version{Path: m.path, Version: version}
}

// Ruling is a preliminary decision based only on a module's path and version. It does not consider
// the version's age or commit.
type Ruling struct {
	Refusal error // nil if the version is not refused
	// Named is true if the refusal targets exactly this path, as opposed to a wildcard or a parent.
	// Callers may then assume that the path is a module path, and not just a package path.
	Named bool

	hold        policy.Hold   // the minimum age, which Module.checkAge enforces
	flaws       []policy.Flaw // the vulnerabilities for which Module.checkFlaws seeks a fixed version
	licences    policy.LicenceRules
	waived      bool // whether a waiver exempted the version from a rule
	isExemptFix bool
}

// MayHold reports whether a hold rule applies, so that the version may be refused for being too
// new.
func (r Ruling) MayHold() bool { return r.hold.MinAge() > 0 }

// mayChange reports whether the version may be refused later under the same rules. That happens
// when a waiver expires, or when a fix for one of its vulnerabilities becomes available.
func (r Ruling) mayChange() bool { return r.waived || len(r.flaws) > 0 }

// Rule returns the decision for a canonical version, without considering its age or its commit;
// [Module.Check] checks those too. It does not read the catalog or contact the upstream.
func (m Module) Rule(version string) Ruling { return m.rule(version, version) }

// rule returns the preliminary decision for version. The requested argument is the version that the
// client asked for: either version itself or another name for the same commit.
func (m Module) rule(version, requested string) Ruling {
	key := names.VersionKey(version)
	if removed := m.removed[key]; removed != nil {
		return Ruling{Refusal: removed, Named: true}
	}
	if shadowErr := m.shadowed[requested]; shadowErr != nil {
		return Ruling{Refusal: shadowErr}
	}
	if difference, ok := m.differences[requested]; ok {
		return Ruling{Refusal: difference, Named: true}
	}

	mv := module.Version{Path: m.rulePath, Version: version}
	blockWaived := false
	if block := cmp.Or(m.blocked[key], m.blocked[allVersions]); block != nil {
		blockWaived = m.rules != nil && m.rules.WaivesBlock(mv, requested, m.facts.Now())
		if !blockWaived {
			return Ruling{Refusal: m.blockRefusal(block, requested), Named: true}
		}
	}
	if m.rules == nil {
		return Ruling{}
	}

	// Only the path that the client requested needs an allow rule. For an alias or another path of
	// the same repository (m.twins), a refusal by "default: deny" (Decision.DeniedByDefault) is
	// ignored.
	decision := m.rules.DecideFor(mv, requested, *m.facts)
	if decision.Refusal != nil && (!decision.DeniedByDefault || !m.usesAlias()) {
		decision.Refusal.Module = m.At(requested)
		return Ruling{Refusal: decision.Refusal, Named: decision.Named}
	}

	for _, twin := range m.twins {
		twinDecision := m.rules.DecideAs(mv, twin, requested, *m.facts)
		if twinDecision.Refusal != nil && !twinDecision.DeniedByDefault {
			twinDecision.Refusal.Module = m.At(requested)
			return Ruling{Refusal: twinDecision.Refusal, Named: twinDecision.Named}
		}
		decision.Flaws = append(decision.Flaws, twinDecision.Flaws...)
		decision.Waived = decision.Waived || twinDecision.Waived
	}

	return Ruling{
		hold:        decision.Hold,
		flaws:       decision.Flaws,
		licences:    decision.Licences,
		waived:      blockWaived || decision.Waived,
		isExemptFix: decision.IsExemptFix,
	}
}

// usesAlias reports whether the rules are matched against an alias instead of the requested path.
func (m Module) usesAlias() bool { return m.rulePath != m.path }

// Contact returns the address that the policy gives to clients with a refused version, or "".
func (g *Guard) Contact() string { return g.config.Policy.Contact() }

func (m Module) blockRefusal(b *Block, version string) *artifact.PolicyError {
	e := &artifact.PolicyError{Module: m.At(version), Rule: policy.BlockRule, Reason: b.Reason, Since: b.Since}
	if b.Removed {
		e.Rule = policy.RemovalRule
	}
	e.Contact = m.guard.Contact()
	if m.rules != nil {
		e.Policy = m.guard.config.Policy.Version()
	}
	return e
}

// Question describes the request that [Module.Check] is to decide on.
type Question struct {
	Version string
	Zip     bool             // whether the client wants the zip rather than just metadata
	Info    artifact.RevInfo // the .info that would be sent to the client, if known
	LookUp  bool             // whether the check may contact remote hosts
	// WillLookUp means that the caller repeats the check with LookUp, unless the result is cacheable.
	WillLookUp bool
}

// isStoredIn reports whether the request can be answered from stored data, given the version's
// manifest.
func (q Question) isStoredIn(man artifact.Manifest) bool {
	if !man.Zip.IsZero() {
		return true
	}
	return !q.Zip && !man.Record.IsZero()
}

// Check returns nil if clients may download a version. If q.LookUp is false, it may return
// [ErrAgeUnknown]. If cacheable is false, the decision can change even while [Guard.Epoch] stays
// the same, so it must not be cached.
func (m Module) Check(ctx context.Context, q Question) (cacheable bool, err error) {
	ruling := m.Rule(q.Version)
	if ruling.Refusal != nil {
		return false, ruling.Refusal
	}

	if err := m.checkCentreVerdict(q.Version); err != nil {
		return false, err
	}
	licenceUnread, err := m.checkLicence(ctx, q.Version, ruling.licences)
	if err != nil {
		return false, err
	}
	if err := m.checkAge(ctx, q, ruling.hold); err != nil {
		return false, err
	}
	if err := m.checkFlaws(ctx, q, ruling.flaws); err != nil {
		return false, err
	}

	cacheable, err = m.checkCommit(ctx, q)
	if q.Zip && licenceUnread {
		return false, err // see CheckZip
	}
	return cacheable && !ruling.mayChange(), err
}

// IsDenied reports whether a version is refused regardless of its age. It uses only local data.
func (m Module) IsDenied(ctx context.Context, version string) bool {
	if m.checkCentreVerdict(version) != nil {
		return true
	}

	r := m.Rule(version)
	if r.Refusal != nil {
		return true
	}
	if m.refusesLicence(ctx, version, r.licences) {
		return true
	}
	if len(r.flaws) > 0 && IsRefusal(m.checkFlaws(ctx, Question{Version: version}, r.flaws)) {
		return true
	}

	// Errors other than refusals are ignored here. They surface when a client requests the version.
	_, err := m.checkCommit(ctx, Question{Version: version})
	return err != nil && IsRefusal(err)
}

// CheckRemoved returns an error if a version was removed, or is the same commit as a removed
// version. If lookUp is true, it queries the [Source] for commit hashes that are not known locally.
func (g *Guard) CheckRemoved(ctx context.Context, mv module.Version, lookUp bool) (err error) {
	m := Module{guard: g, path: mv.Path, rulePath: mv.Path}
	m.removed, err = g.removalsOf(ctx, mv.Path)
	if len(m.removed) == 0 {
		return err
	}

	err = m.Rule(mv.Version).Refusal
	if err == nil {
		_, err = m.searchCommit(ctx, Question{Version: mv.Version, Zip: true, LookUp: lookUp})
	}

	if g.RevealsUnlisted(err) {
		return fmt.Errorf("%s: not found: %w", mv, fs.ErrNotExist)
	}
	return err
}

// RevealsUnlisted reports whether err is about the removal of a version whose module no client may
// know of; see [Catalog.IsUnlisted].
func (g *Guard) RevealsUnlisted(err error) bool {
	removed, ok := errors.AsType[*artifact.RemovedError](err)
	return ok && g.config.Catalog.IsUnlisted(removed.Module.Path)
}

// MayStore returns an error if an artifact must not be fetched or imported, given the current
// manifest of its version. The policy is not applied when a lost zip is repaired, or to private
// zips, which are fetched together with their go.mod.
func (g *Guard) MayStore(ctx context.Context, manifest artifact.Manifest, kind artifact.Kind) error {
	if kind == artifact.Mod {
		return nil
	}

	mv := manifest.Module
	isNewZip := kind == artifact.Zip && manifest.Zip.IsZero()
	if err := g.CheckRemoved(ctx, mv, isNewZip); err != nil {
		return err
	}
	if !isNewZip || g.config.Private.IsConfigured(mv.Path) {
		return nil
	}

	return g.Check(ctx, mv.Path, Alias{}, Question{Version: mv.Version, Zip: true, LookUp: true})
}

// Check is [Module.Check] for a caller that has only one question about the module.
func (g *Guard) Check(ctx context.Context, path string, alias Alias, q Question) error {
	m, err := g.ModuleAs(ctx, path, alias)
	if err == nil {
		_, err = m.Check(ctx, q)
	}
	return err
}

// Refusal returns the reason why a stored version's zip is refused, or "" if it is not. It uses
// only local data and does not check access rights.
func (g *Guard) Refusal(ctx context.Context, mv module.Version) (string, error) {
	err := g.Check(ctx, mv.Path, Alias{}, Question{Version: mv.Version})
	if IsRefusal(err) {
		return printable.Text(err.Error()), nil
	}
	return "", err
}

// CheckShadowed returns an error if mv came from the public upstream, its path is now private, and
// no operator has accepted it as the company's own code. Unlike other refusals, this refusal also
// covers the go.mod and the checksums: a third party's go.mod could add requirements and
// retractions to the private module. For the same reason, it returns a [Difference] in the go.mod.
func (g *Guard) CheckShadowed(ctx context.Context, mv module.Version) error {
	if difference := g.differencesOf(mv.Path)[mv.Version]; difference.GoMod {
		return difference
	}
	return artifact.NotAbsent(g.config.Shadowed.Check(ctx, mv))
}
