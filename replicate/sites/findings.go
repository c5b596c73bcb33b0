package sites

import "modmirror/mirror/guard"

// CheckProtocol returns an error if this release cannot enforce all rules in force. The site must
// then serve no version, because any of them may be refused.
func (s *Site) CheckProtocol() error {
	if r := s.Current(); r != nil {
		return r.CheckProtocol()
	}
	return nil
}

// Bundled returns the findings that came with the rules of a bundle. inForce reports whether a text
// is that of the site's policy.
func (s *Site) Bundled(inForce func(policy string) bool) guard.Centre { return bundled{s, inForce} }

type bundled struct {
	site    *Site
	inForce func(policy string) bool
}

func (b bundled) Epoch() uint64  { return 0 } // the epoch of the policy rises with all new rules
func (b bundled) IsSource() bool { return false }
func (b bundled) Briefs() bool   { return false }

func (b bundled) Findings(path string) (*guard.Findings, error) {
	r := b.site.Current()
	if r == nil {
		return nil, nil
	}

	f := r.Findings[path]
	if f != nil && r.Policy.Version > 0 && !b.inForce(r.Policy.Text) {
		// The site has another policy. Only the findings about commits do not depend on the policy.
		f = &guard.Findings{Commits: f.Commits}
	}
	return f, r.CheckProtocol()
}
