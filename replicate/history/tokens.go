package history

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"modmirror/replicate/catalog"
)

// This file has the rules of [Lacks] for tokens and their permissions.

func (c *Changes) addRevocations(ours, theirs State) {
	isEnded := map[string]bool{} // by id
	for hash, t := range ours.Tokens {
		_, isValid := theirs.Tokens[hash]
		isEnded[t.ID] = isValid && isCurtailed(hash, ours, theirs) || !isValid && theirs.Revoked[hash]
	}

	var ended []Token
	for hash, t := range ours.Tokens {
		// A token that was made here from an ended one is unknown there.
		_, isValid := theirs.Tokens[hash]
		if isEnded[t.ID] || isEnded[t.Parent] && !isValid {
			ended = append(ended, t)
		}
	}
	c.revoke(ended)
}

// revoke sets the revoked tokens of c.
func (c *Changes) revoke(tokens []Token) {
	c.Rules.Tokens = tokens
	slices.SortFunc(tokens, func(a, b Token) int { return strings.Compare(a.Hash, b.Hash) })

	for _, t := range tokens {
		c.Revoked = append(c.Revoked, cmp.Or(t.Name, t.Owner))
	}
	slices.Sort(c.Revoked)
}

// afterHaving returns s, given that it once had the tokens with these hashes. Those that it lacks now
// count as revoked. A token can end without a trace: in an older release, or if its owner has too many.
func (s State) afterHaving(hashes []string) State {
	revoked := map[string]bool{}
	maps.Copy(revoked, s.Revoked)
	for _, hash := range hashes {
		if _, isValid := s.Tokens[hash]; !isValid {
			revoked[hash] = true
		}
	}

	s.Revoked = revoked
	return s
}

func (c *Changes) addGrants(ours, theirs State) {
	for _, their := range slices.SortedFunc(maps.Values(theirs.Tokens), compareNames) {
		if their.Kind != catalog.CI || ours.Revoked[their.Hash] {
			continue
		}

		if _, has := ours.Tokens[their.Hash]; !has {
			c.Grants.Tokens = append(c.Grants.Tokens, their)
			c.Tokens = append(c.Tokens, their.Name)
		} else if t, isWidened := widen(their.Hash, ours, theirs); isWidened {
			c.Grants.Widened = append(c.Grants.Widened, t)
			c.Widened = append(c.Widened, t.Name)
		}
	}
}

func compareNames(a, b Token) int { return strings.Compare(a.Name, b.Name) }

// widen returns our token with the patterns that the other history has added to it. A token that has
// also lost a permission there counts only as revoked.
func widen(hash string, ours, theirs State) (_ Token, isWidened bool) {
	t, their := ours.Tokens[hash], theirs.Tokens[hash]
	if isCurtailed(hash, ours, theirs) {
		return t, false
	}

	for _, g := range catalog.Grants(their.Read, their.Publish) {
		if t.covers(g) || hasWithdrawn(hash, g, theirs, ours) {
			continue
		}

		isWidened = true
		if g.Publishes {
			t.Publish = addPattern(t.Publish, g.Pattern)
		} else {
			t.Read = addPattern(t.Read, g.Pattern)
		}
	}
	return t, isWidened
}

// addPattern returns a new list, without the patterns that the added one covers.
func addPattern(patterns []string, added string) []string {
	isCovered := func(p string) bool { return catalog.Covers([]string{added}, []string{p}) }
	return append(slices.DeleteFunc(slices.Clone(patterns), isCovered), added)
}

// isCurtailed reports whether the other history has rotated a token or reduced its permissions. Such
// a change is not copied, but counts as a revocation.
func isCurtailed(hash string, ours, theirs State) bool {
	our, their := ours.Tokens[hash], theirs.Tokens[hash]
	isRotated := our.Kind == catalog.CI && their.Kind == catalog.Rotated
	if isRotated || our.Admin && !their.Admin {
		return true
	}

	// A person's token never gains a pattern. Any other may have gained it here.
	isPersons := catalog.Token{Owner: our.Owner}.Person() != ""
	return slices.ContainsFunc(catalog.Grants(our.Read, our.Publish), func(g catalog.Grant) bool {
		return !their.covers(g) && (isPersons || hasWithdrawn(hash, g, ours, theirs))
	})
}

func (t Token) covers(g catalog.Grant) bool {
	if g.Publishes {
		return catalog.Covers(t.Publish, []string{g.Pattern})
	}
	return catalog.Covers(t.Read, []string{g.Pattern})
}

// hasWithdrawn reports whether theirs has withdrawn a grant from a token more often than ours.
func hasWithdrawn(hash string, g catalog.Grant, ours, theirs State) bool {
	var secretHash [sha256.Size]byte
	decoded, _ := hex.DecodeString(hash) // it is a result of HashText
	copy(secretHash[:], decoded)

	next := g.NextWithdrawal(secretHash, func(h [sha256.Size]byte) bool { return ours.Revoked[HashText(h)] })
	return theirs.Revoked[HashText(next)]
}
