package advisory

import (
	"slices"

	"modmirror/mirror/artifact/names"
)

// Rights determines which advisories a client may see, since a feed may contain a company's own. An
// advisory is hidden if any of its modules is, because its text may describe all of them. The zero
// value allows everything.
type Rights struct {
	// OnlyGo limits the vulnerability database to advisories with an ID and URL of the Go project.
	// It is for clients that lack a required login, and so can use no other route.
	OnlyGo bool
	Hides  func(modulePath string) bool // hides the advisories about a module; may be nil
}

func (r Rights) hidesAny(modules []string) bool {
	return r.Hides != nil && slices.ContainsFunc(modules, r.Hides)
}

func (r Rights) hides(a *Advisory) bool { return r.hidesAny(a.modules) }

// cached returns rights that call r.Hides, which may read the catalog, once for each module. They
// are not safe for concurrent use.
func (r Rights) cached() Rights {
	if r.Hides == nil {
		return r
	}

	hides, results := r.Hides, map[string]bool{}
	r.Hides = func(path string) bool {
		if _, ok := results[path]; !ok {
			results[path] = hides(path)
		}
		return results[path]
	}
	return r
}

// quotable returns the form of a that a refusal of a module may quote. All clients of the module
// get the same refusal, so it has no summary if another module could hide a from one of them.
func (s *Feeds) quotable(a *Advisory, path string) *Advisory {
	path = names.Canonical(path)
	others := slices.DeleteFunc(slices.Clone(a.modules), func(m string) bool { return m == path || m == stdlib })
	if s.config.Anonymous.hidesAny(others) {
		return a.WithoutSummary()
	}
	return a
}

// WithoutSummary returns a copy of a that says nothing about its modules. Rules and waivers treat
// the copy like a.
func (a *Advisory) WithoutSummary() *Advisory {
	redacted := *a
	redacted.Summary = ""
	return &redacted
}
