package usage

import (
	"iter"

	"modmirror/mirror/artifact"
)

// Totals counts the versions whose zip is stored.
type Totals struct {
	Modules  int64 `json:"modules"`
	Versions int64 `json:"versions"`
	Bytes    int64 `json:"bytes"`
}

// Stock is what the catalog holds.
type Stock struct {
	All    Totals `json:"all"`
	Public Totals `json:"public"`
}

// Scope selects the modules that figures include.
type Scope bool

// The scopes.
const (
	PublicModules Scope = false
	AllModules    Scope = true
)

// totals returns nil if s is nil.
func (s *Stock) totals(scope Scope) *Totals {
	switch {
	case s == nil:
		return nil
	case scope == AllModules:
		return &s.All
	}
	return &s.Public
}

// countStock sums up zips. Those of one module must follow each other.
func countStock(zips iter.Seq2[artifact.StoredZip, error]) (*Stock, error) {
	var s Stock
	lastPath := map[*Totals]string{}
	add := func(t *Totals, z artifact.StoredZip) {
		if lastPath[t] != z.Module.Path {
			lastPath[t] = z.Module.Path
			t.Modules++
		}
		t.Versions++
		t.Bytes += z.Ref.Size
	}

	for z, err := range zips {
		if err != nil {
			return nil, err
		}

		add(&s.All, z)
		if !z.Private {
			add(&s.Public, z)
		}
	}
	return &s, nil
}
