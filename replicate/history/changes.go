package history

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/replicate/catalog"
)

// Changes lists the changes that one history has and another lacks. It names private modules.
type Changes struct {
	Revoked []string `json:"revoked,omitempty"` // names or owners of revoked tokens
	Removed []string `json:"removed,omitempty"`
	Blocked []string `json:"blocked,omitempty"`
	Policy  int64    `json:"policy,omitzero"`   // version of the policy, if it is newer
	Tokens  []string `json:"tokens,omitempty"`  // new CI tokens
	Uploads []string `json:"uploads,omitempty"` // uploads that the other lacks, or has with other content

	Rules Restrictions `json:"-"` // the data behind Revoked, Removed, Blocked and Policy
}

// Restrictions are the changes that can refuse a request.
type Restrictions struct {
	Tokens   []Token // revoked, rotated, or with fewer permissions
	Removals []artifact.Removal
	Blocks   []artifact.Block
	Policy   artifact.Policy // zero unless it is newer
}

// Count returns the number of restrictions. A policy counts as one.
func (r Restrictions) Count() int {
	return len(r.Tokens) + len(r.Removals) + len(r.Blocks) + int(min(r.Policy.Version, 1))
}

// Lacks returns the changes that theirs has and ours lacks.
func Lacks(ours, theirs State) (c Changes) {
	c.addTokens(ours, theirs)
	c.addVersionRules(ours, theirs)

	for version, sum := range theirs.Uploads {
		if ours.Uploads[version] != sum {
			c.Uploads = append(c.Uploads, version)
		}
	}
	slices.Sort(c.Uploads)
	return c
}

func (c *Changes) addTokens(ours, theirs State) {
	isEnded := map[string]bool{} // by id
	for hash, t := range ours.Tokens {
		_, isValid := theirs.Tokens[hash]
		isEnded[t.ID] = isValid && isCurtailed(hash, ours, theirs) || !isValid && theirs.Revoked[hash]
	}

	for hash, t := range ours.Tokens {
		// A token that was made here from an ended one is unknown there.
		_, isValid := theirs.Tokens[hash]
		if isEnded[t.ID] || isEnded[t.Parent] && !isValid {
			c.Rules.Tokens = append(c.Rules.Tokens, t)
			c.Revoked = append(c.Revoked, cmp.Or(t.Name, t.Owner))
		}
	}

	for hash, t := range theirs.Tokens {
		if _, has := ours.Tokens[hash]; !has && !ours.Revoked[hash] && t.Kind == catalog.CI {
			c.Tokens = append(c.Tokens, t.Name)
		}
	}

	slices.SortFunc(c.Rules.Tokens, func(a, b Token) int { return strings.Compare(a.Hash, b.Hash) })
	slices.Sort(c.Revoked)
	slices.Sort(c.Tokens)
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

func (c *Changes) addVersionRules(ours, theirs State) {
	isRemoved, isBlocked := map[module.Version]bool{}, map[module.Version]bool{}
	for _, r := range ours.Removals {
		isRemoved[r.Module] = true
	}
	for _, b := range ours.Blocks {
		isBlocked[b.Module] = true
	}

	for _, r := range theirs.Removals {
		if !isRemoved[r.Module] {
			c.Rules.Removals = append(c.Rules.Removals, r)
			c.Removed = append(c.Removed, r.Module.String())
		}
	}
	for _, b := range theirs.Blocks {
		if !isBlocked[b.Module] {
			c.Rules.Blocks = append(c.Rules.Blocks, b)
			c.Blocked = append(c.Blocked, artifact.BlockOfRow(b).Module.String())
		}
	}

	if theirs.Policy.Text != ours.Policy.Text && theirs.Policy.Time.After(ours.Policy.Time) {
		c.Rules.Policy, c.Policy = theirs.Policy, theirs.Policy.Version
	}
}

// Summary counts the changes together with a number of other versions, as in "1 revocation,
// 2 uploads". It names no module, and is empty if there is nothing to count.
func (c Changes) Summary(versions int) string {
	var parts []string
	count := func(n int, noun string) {
		if n > 0 {
			parts = append(parts, units.Count(n, noun))
		}
	}

	count(len(c.Revoked), "revocation")
	count(len(c.Removed), "removal")
	count(len(c.Blocked), "block")
	if c.Policy > 0 {
		parts = append(parts, "a newer policy")
	}
	count(len(c.Uploads), "upload")
	count(versions-len(c.Uploads), "version")
	count(len(c.Tokens), "new token")
	return strings.Join(parts, ", ")
}

// madeAfter returns the restrictions that a restored cluster has certainly made by itself, given the
// time of the last change in its bucket. The bucket has lifted the earlier removals and blocks, and
// the cluster revokes tokens of other kinds when it adopts a rotation or a loss of permissions.
func (r Restrictions) madeAfter(moment time.Time) Restrictions {
	r.Tokens = slices.DeleteFunc(slices.Clone(r.Tokens), func(t Token) bool { return t.Kind != catalog.CI })
	r.Removals = slices.DeleteFunc(slices.Clone(r.Removals), func(r artifact.Removal) bool { return r.Time.Before(moment) })
	r.Blocks = slices.DeleteFunc(slices.Clone(r.Blocks), func(b artifact.Block) bool { return b.Time.Before(moment) })
	return r
}
