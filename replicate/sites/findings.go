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

// Bundled returns the findings that came with a bundle's rules. The inForce function must report
// whether the given text is the site's current policy.
func (s *Site) Bundled(inForce func(policy string) bool) guard.Centre { return bundled{s, inForce} }

type bundled struct {
	site    *Site
	inForce func(policy string) bool
}

// Epoch is constant. The findings change only when new rules arrive, and that already advances the
// policy's epoch.
func (b bundled) Epoch() uint64  { return 0 }
func (b bundled) IsSource() bool { return false }
func (b bundled) Briefs() bool   { return false }

func (b bundled) Findings(path string) (*guard.Findings, error) {
	r := b.site.Current()
	if r == nil {
		return nil, nil
	}

	f := r.Findings[path]
	if f != nil && r.Policy.Version > 0 && !b.inForce(r.Policy.Text) {
		// The findings were computed under the centre's policy, but the site uses a different one.
		// Keep only the findings about commits, which do not depend on the policy.
		f = &guard.Findings{Commits: f.Commits}
	}
	return f, r.CheckProtocol()
}
