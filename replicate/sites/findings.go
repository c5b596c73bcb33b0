package sites

import "modmirror/mirror/guard"

// CheckProtocol returns an error if this release is too old to enforce all of the current rules.
// The site must then stop serving versions, because it cannot tell which ones the rules refuse.
func (s *Site) CheckProtocol() error {
	if r := s.Current(); r != nil {
		return r.CheckProtocol()
	}
	return nil
}

// Bundled returns a source for the findings that came with a bundle's rules. Findings are the
// results of the centre's checks of a module, which a disconnected site cannot repeat itself. The
// isCurrentPolicy function must report whether the given text is the site's current policy.
func (s *Site) Bundled(isCurrentPolicy func(policy string) bool) guard.Centre {
	return bundleFindings{site: s, isCurrentPolicy: isCurrentPolicy}
}

// bundleFindings implements [guard.Centre] for a site that gets its rules from bundles.
type bundleFindings struct {
	site            *Site
	isCurrentPolicy func(policy string) bool
}

// Epoch always returns 0. The guard watches this counter to invalidate its cached decisions. The
// centre's [guard.Findings] change only when a bundle brings new rules, and the policy's counter
// already signals that.
func (b bundleFindings) Epoch() uint64 { return 0 }

// Briefs returns false, because the site has no connection over which the centre could send
// [guard.Findings]. They arrive in bundles instead.
func (b bundleFindings) Briefs() bool { return false }

// Findings returns the results of the centre's checks of a module, taken from the current rules,
// or nil if there are none.
func (b bundleFindings) Findings(path string) (*guard.Findings, error) {
	r := b.site.Current()
	if r == nil {
		return nil, nil
	}

	f := r.Findings[path]
	if f != nil && r.Policy.Version > 0 && !b.isCurrentPolicy(r.Policy.Text) {
		// The findings were computed under the centre's policy, but the site uses a different one.
		// Keep only the findings about commits, which do not depend on the policy.
		f = &guard.Findings{Commits: f.Commits}
	}
	return f, r.CheckProtocol()
}
