package oidc

import (
	"encoding/json"
	"maps"
	"slices"
	"time"
)

// Delegation lets another site verify the JWTs of an issuer. It has no secret.
type Delegation struct {
	URL      string          `json:"url"`
	Audience string          `json:"audience"`
	Rules    []Rule          `json:"rules"`
	Keys     json.RawMessage `json:"jwks,omitempty"` // nil: they have not been read yet
}

// Delegations returns the issuers of JWTs, ordered by URL. It refreshes their keys in the
// background, because the other site may be unable to reach the issuers.
func (v *Verifier) Delegations() (all []Delegation) {
	for _, url := range slices.Sorted(maps.Keys(v.issuers)) {
		i := v.issuers[url]
		all = append(all, Delegation{URL: url, Audience: i.Audience, Rules: i.Rules, Keys: i.keys.share(time.Now())})
	}
	return all
}

func (s *keySet) share(now time.Time) json.RawMessage {
	_, age := s.known(now)
	if age > fresh {
		s.read(now, false)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if age >= stale && s.have.Keys != nil { // the site must give them up too
		return json.RawMessage(`{"keys":[]}`)
	}
	return s.have.Keys
}

// Delegated returns a Verifier of delegations whose keys were valid at a time. It ignores c.Issuers.
// Like any Verifier, it asks an issuer if its keys are old, or lack that of a token.
func Delegated(c Config, all []Delegation, at time.Time) *Verifier {
	v := &Verifier{issuers: map[string]*issuer{}, keys: map[string]*keySet{}}
	for _, d := range all {
		set := newKeySet(d.URL, c)
		if keys, err := parseKeys(d.Keys); err == nil && at.After(set.have.Read) {
			set.have, set.keys = savedKeys{Issuer: d.URL, Read: at, Keys: d.Keys}, keys
		}

		v.keys[d.URL] = set
		v.issuers[d.URL] = &issuer{Issuer: Issuer{URL: d.URL, Audience: d.Audience, Rules: d.Rules}, keys: set, log: c.Log}
	}
	return v
}
