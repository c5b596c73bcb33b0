package guard

import (
	"context"
	"io"

	"modmirror/mirror/guard/policy"
)

// The licence of a version is known only after its zip has been read. Until then the version is
// listed, its .info is served, and its zip may be stored. No client gets that zip before
// [Module.CheckZip] has read it.
//
// An evicted zip is read again at its next download. Edges and offline mirrors read their own zips,
// and also enforce the refusals of the mirror that supplies them. If their releases differ, the
// site refuses what either release refuses.

// HasLicenceRule reports whether the policy has a licence rule.
func (m Module) HasLicenceRule() bool { return m.rules.HasLicenceRule() }

// needsLicence reports whether the given rules apply to this module. Private modules are exempt.
func (m Module) needsLicence(rules policy.LicenceRules) bool {
	if rules.IsZero() {
		return false
	}

	// IsPrivate reads the catalog, and a list needs the result for each version.
	isPrivate, _ := m.guard.privacy.get(m, m.path, func() (bool, int, error) {
		return m.guard.config.Licences.config.IsPrivate(m.path), 1, nil
	})
	return !isPrivate
}

// checkLicence refuses a version whose licence is known and not allowed. unread is true if the
// verdict needs the zip.
func (m Module) checkLicence(ctx context.Context, version string, rules policy.LicenceRules) (unread bool, _ error) {
	if !m.needsLicence(rules) {
		return false, nil
	}

	found, isCurrent, err := m.guard.config.Licences.lookUp(ctx, m.At(version))
	if !isCurrent {
		return true, err
	}
	return false, rules.Check(m.At(version), found)
}

// CheckZip applies the licence rules to the verified zip of a version. A caller that serves a zip
// must call it, unless the result of [Module.Check] was cacheable.
func (m Module) CheckZip(ctx context.Context, version string, zip io.ReaderAt, size int64) error {
	if !m.rules.HasLicenceRule() {
		return nil
	}
	rules := m.Rule(version).licences
	if !m.needsLicence(rules) {
		return nil
	}

	found, err := m.guard.config.Licences.ofZip(ctx, m.At(version), zip, size)
	if err != nil {
		return err
	}
	return rules.Check(m.At(version), found)
}

// ReadLicence reads the stored zip of a version, if a rule needs its licence and that is not known.
// It reports whether the licence rules can decide now.
func (m Module) ReadLicence(ctx context.Context, version string) bool {
	if !m.needsLicence(m.Rule(version).licences) {
		return true
	}

	_, _ = m.guard.config.Licences.Of(ctx, m.At(version)) // a request for the zip reports the error
	return !m.IsLicenceUnread(ctx, version)
}

// IsLicenceUnread reports whether a rule needs the licence of a version, and that is not known.
func (m Module) IsLicenceUnread(ctx context.Context, version string) bool {
	if !m.HasLicenceRule() {
		return false
	}

	unread, _ := m.checkLicence(ctx, version, m.Rule(version).licences)
	return unread
}

// RefusesLicence reports whether a version is known to have a licence that is not allowed. An
// outdated licence counts too.
func (m Module) RefusesLicence(ctx context.Context, version string) bool {
	return m.HasLicenceRule() && m.refusesLicence(ctx, version, m.Rule(version).licences)
}

func (m Module) refusesLicence(ctx context.Context, version string, rules policy.LicenceRules) bool {
	if !m.needsLicence(rules) {
		return false
	}

	found, _, _ := m.guard.config.Licences.lookUp(ctx, m.At(version)) // a request for the zip reports the error
	return found.Expression != "" && rules.Check(m.At(version), found) != nil
}
