package guard

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/guard/shadow"
)

// Module is a snapshot of the removals, malware blocks and policy rules for one module path.
type Module struct {
	guard *Guard
	epoch uint64
	path  string // the module path as the client spelled it
	// name is the module path that the rules are matched against. It equals path, unless
	// [Guard.ModuleAs] was given an alias.
	name string
	// twins lists other module paths for the same repository. Deny rules and advisories for those
	// paths apply to this module too.
	twins   []string
	removed map[string]*artifact.RemovedError
	blocked map[string]*Block
	// shadowed holds the errors for public versions that are refused because the path is now
	// private. It is keyed by the exact version.
	shadowed   map[string]*shadow.Error
	rules      *policy.Policy // nil if there is no policy
	facts      *policy.Facts  // gives the rules access to the current time and the advisories
	pinned     []string       // versions that deny rules list individually, not as a range
	fromCentre *Findings      // what the central mirror reported about the module; may be nil
	survey     *Survey        // collects findings during [Guard.Survey]; otherwise nil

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
	m = Module{guard: g, epoch: g.Epoch(), path: path, name: cmp.Or(alias.Path, path)}
	if m.removed, err = g.removalsOf(ctx, m.name); err != nil {
		return m, err
	}

	if m.blocked, err = g.blocksOf(ctx, m.name); err != nil {
		return m, err
	}
	// Malware blocks are about public modules, and do not apply to a private one with the same
	// path.
	if len(m.blocked) > 0 && g.config.Private.IsPrivate(m.name) {
		m.blocked = nil
	}

	if m.shadowed, err = g.config.Shadowed.Refused(ctx, path); err != nil {
		return m, err
	}
	if g.config.Centre != nil {
		if m.fromCentre, err = g.config.Centre.Findings(path); err != nil {
			return m, err
		}
	}

	m.rules, err = g.config.Policy.Current(ctx)
	if m.rules != nil {
		m.facts, m.pinned = &g.config.Policy.Facts, m.rules.Pinned(m.name)
		m.twins = g.config.Private.Twins(m.name)
		for _, twin := range m.twins {
			m.pinned = append(m.pinned, m.rules.Pinned(twin)...)
		}

		m.moduleEpoch = g.config.Catalog.ModuleEpoch(path)
	}
	return m, err
}

// AllowsAll reports whether all versions are allowed.
func (m Module) AllowsAll() bool {
	return m.rules == nil && m.fromCentre == nil && len(m.removed)+len(m.blocked)+len(m.shadowed) == 0
}

// NextWaiverEnd returns when the next waiver expires, or the zero time if there is none.
// [Guard.Epoch] does not change when a waiver expires.
func (m Module) NextWaiverEnd() time.Time {
	if m.rules == nil {
		return time.Time{}
	}
	return m.rules.NextEnd(m.facts.Now())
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
	// That shows that the path is a module.
	Named bool

	hold   policy.Hold
	flaws  []policy.Flaw
	waived bool
}

// MayHold reports whether a hold rule applies, so that the version may be refused for being too
// new.
func (r Ruling) MayHold() bool { return r.hold.For() > 0 }

// mayChange reports whether the version may be refused later under the same rules. That happens
// when a waiver expires, or when a fix for one of its vulnerabilities becomes available.
func (r Ruling) mayChange() bool { return r.waived || len(r.flaws) > 0 }

// Rule returns the preliminary decision for a canonical version. It does not read the catalog or
// contact the upstream.
func (m Module) Rule(version string) Ruling { return m.rule(version, version) }

// rule returns the ruling on version. The asked argument is the version that the client requested,
// which may be another name for the same commit.
func (m Module) rule(version, asked string) (r Ruling) {
	key, named := names.VersionKey(version), module.Version{Path: m.name, Version: version}
	if removed := m.removed[key]; removed != nil {
		return Ruling{Refusal: removed, Named: true}
	}
	if e := m.shadowed[asked]; e != nil {
		return Ruling{Refusal: e}
	}
	if b := cmp.Or(m.blocked[key], m.blocked[""]); b != nil {
		r.waived = m.rules != nil && m.rules.WaivesBlock(named, asked, m.facts.Now())
		if !r.waived {
			return Ruling{Refusal: m.blockRefusal(b, asked), Named: true}
		}
	}

	if m.rules == nil {
		return r
	}
	d := m.rules.DecideFor(named, asked, *m.facts)
	if d.Refusal != nil && (!d.Unlisted || m.name == m.path) {
		d.Refusal.Module = m.At(asked)
		return Ruling{Refusal: d.Refusal, Named: d.Named}
	}

	for _, twin := range m.twins {
		other := m.rules.DecideAs(named, twin, asked, *m.facts)
		if other.Refusal != nil && !other.Unlisted {
			other.Refusal.Module = m.At(asked)
			return Ruling{Refusal: other.Refusal, Named: other.Named}
		}
		d.Flaws, d.Waived = append(d.Flaws, other.Flaws...), d.Waived || other.Waived
	}

	return Ruling{hold: d.Hold, flaws: d.Flaws, waived: r.waived || d.Waived}
}

func (m Module) blockRefusal(b *Block, version string) *artifact.RefusedError {
	e := &artifact.RefusedError{Module: m.At(version), Rule: policy.BlockRule, Reason: b.Reason, Since: b.Since}
	if m.rules != nil {
		e.Policy, e.Contact = m.guard.config.Policy.Version(), m.rules.Contact()
	}
	return e
}

// Question describes the request that [Module.Check] is to decide on.
type Question struct {
	Version string
	Zip     bool             // whether the client wants the zip rather than just metadata
	Info    artifact.RevInfo // the .info that would be sent to the client, if known
	LookUp  bool             // whether the check may contact remote hosts
}

// isStoredIn reports whether the request can be answered from stored data, given the version's
// manifest.
func (q Question) isStoredIn(man artifact.Manifest) bool {
	return !man.Zip.IsZero() || !q.Zip && !man.Record.IsZero()
}

// Check returns nil if clients may download a version. If q.LookUp is false, it may return
// [ErrUndated]. If lasting is false, the decision can change even while [Guard.Epoch] stays the
// same, so it must not be cached.
func (m Module) Check(ctx context.Context, q Question) (lasting bool, err error) {
	r := m.Rule(q.Version)
	if r.Refusal != nil {
		return false, r.Refusal
	}

	if err := m.checkVerdict(q.Version); err != nil {
		return false, err
	}
	if err := m.checkAge(ctx, q, r.hold); err != nil {
		return false, err
	}
	if err := m.checkFlaws(ctx, q, r.flaws); err != nil {
		return false, err
	}

	lasting, err = m.checkCommit(ctx, q)
	return lasting && !r.mayChange(), err
}

// IsDenied reports whether a version is refused regardless of its age. It uses only local data.
func (m Module) IsDenied(ctx context.Context, version string) bool {
	if m.checkVerdict(version) != nil {
		return true
	}

	r := m.Rule(version)
	if r.Refusal != nil {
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
// version. If lookUp is true, it asks the source for commits that are not known locally.
func (g *Guard) CheckRemoved(ctx context.Context, mv module.Version, lookUp bool) (err error) {
	m := Module{guard: g, path: mv.Path, name: mv.Path}
	m.removed, err = g.removalsOf(ctx, mv.Path)
	if len(m.removed) == 0 {
		return err
	}

	err = m.Rule(mv.Version).Refusal
	if err == nil {
		_, err = m.searchCommit(ctx, Question{Version: mv.Version, Zip: true, LookUp: lookUp})
	}

	if removed, ok := err.(*artifact.RemovedError); ok && g.config.Catalog.IsUnlisted(removed.Module.Path) {
		return fmt.Errorf("%s: not found: %w", mv, fs.ErrNotExist) // the client must not learn that it exists
	}
	return err
}

// MayStore returns an error if an artifact must not be fetched or imported, given the current
// manifest of its version. The policy is not applied when a lost zip is repaired, or to private
// zips, which are fetched together with their go.mod.
func (g *Guard) MayStore(ctx context.Context, have artifact.Manifest, k artifact.Kind) error {
	if k == artifact.Mod {
		return nil
	}

	mv, isNew := have.Module, k == artifact.Zip && have.Zip.IsZero()
	if err := g.CheckRemoved(ctx, mv, isNew); err != nil || !isNew || g.config.Private.IsPrivate(mv.Path) {
		return err
	}

	m, err := g.Module(ctx, mv.Path)
	if err == nil {
		_, err = m.Check(ctx, Question{Version: mv.Version, Zip: true, LookUp: true})
	}
	return err
}

// Refusal returns the reason why a stored version's .info and zip are refused, or "" if they are
// not. It uses only local data and does not check access rights.
func (g *Guard) Refusal(ctx context.Context, mv module.Version) (string, error) {
	m, err := g.Module(ctx, mv.Path)
	if err == nil {
		_, err = m.Check(ctx, Question{Version: mv.Version})
	}

	if IsRefusal(err) {
		return artifact.PlainText(err.Error()), nil
	}
	return "", err
}

// CheckShadowed returns an error if mv came from the public upstream, its path is now private, and
// no operator has adopted it. Unlike other refusals, this one includes the go.mod and the
// checksums: a third party's go.mod could add requirements and retractions to the private module.
func (g *Guard) CheckShadowed(ctx context.Context, mv module.Version) error {
	return artifact.NotAbsent(g.config.Shadowed.Check(ctx, mv))
}
