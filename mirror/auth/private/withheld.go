package private

import (
	"slices"

	"modmirror/mirror/artifact/names"
)

// A bare pattern can be a secret itself, so an edge gets only its fingerprint. The primary mirror
// refuses the requests, and the edge keeps their paths out of its logs and pages.

// Fingerprints returns those of the bare patterns.
func (l *List) Fingerprints() (all []names.Fingerprint) {
	entries := l.load().entries
	for _, bare := range entries {
		if bare.strictness() != levelRefused {
			continue
		}

		f := bare.pattern.Fingerprint()
		for _, e := range entries {
			isKnownToEdge := e.strictness() != levelRefused
			if isKnownToEdge && f.Match(e.Match) && !e.pattern.Narrower(bare.pattern) {
				f.Overrides = append(f.Overrides, e.Match)
			}
		}
		all = append(all, f)
	}
	return all
}

// SetFingerprints gives an edge the fingerprints of its primary mirror.
func (l *List) SetFingerprints(all []names.Fingerprint) { l.ofPrimary.Store(&all) }

// PrimaryMayWithhold reports whether a path is probably [Withheld] at the primary mirror, or the
// [Parent] of such a path. It can be true for a public path, so it must not decide on a response.
func (l *List) PrimaryMayWithhold(modulePath string) bool {
	isParent := func(f names.Fingerprint) bool { return f.IsBelow(modulePath) && l.Of(modulePath) == nil }
	return l.matchesFingerprint(modulePath) || slices.ContainsFunc(l.fingerprintsOfPrimary(), isParent)
}

func (l *List) matchesFingerprint(modulePath string) bool {
	return slices.ContainsFunc(l.fingerprintsOfPrimary(), func(f names.Fingerprint) bool {
		if !f.Match(modulePath) {
			return false
		}

		// An entry below the bare pattern is an exception to it.
		e := l.Of(modulePath)
		return e == nil || !f.Match(e.Match) || slices.Contains(f.Overrides, e.Match)
	})
}

func (l *List) fingerprintsOfPrimary() []names.Fingerprint {
	if l == nil || l.ofPrimary.Load() == nil {
		return nil
	}
	return *l.ofPrimary.Load()
}
