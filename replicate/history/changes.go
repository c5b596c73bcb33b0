package history

import (
	"cmp"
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

	Widened    []string `json:"widened,omitempty"`    // CI tokens with more permissions
	SigningKey bool     `json:"signingKey,omitempty"` // a later key signs for sites

	Rules  Restrictions `json:"-"` // the data behind Revoked, Removed, Blocked, Policy and SigningKey
	Grants Grants       `json:"-"` // the data behind Tokens and Widened
	// OtherPolicy is the version of the policy if it has another text, even if it is not newer.
	OtherPolicy int64 `json:"-"`
}

// Restrictions are the changes that can refuse a request or a signature.
type Restrictions struct {
	Tokens   []Token // revoked, rotated, or with fewer permissions
	Removals []artifact.Removal
	Blocks   []artifact.Block
	Policy   artifact.Policy // zero unless it is newer
	Key      *KeyChange      // nil unless it is later
}

// Grants are the changes that allow more. They are only named, and never repeated.
type Grants struct {
	Tokens  []Token // new CI tokens
	Widened []Token // each with the permissions of both histories
}

// Count returns the number of restrictions. A policy counts as one, and so does a replaced key.
func (r Restrictions) Count() int {
	n := len(r.Tokens) + len(r.Removals) + len(r.Blocks) + int(min(r.Policy.Version, 1))
	if r.Key != nil && r.Key.Old.Verifier != "" {
		n++
	}
	return n
}

// Lacks returns the changes that theirs has and ours lacks. It has every rule for "newer" and
// "revoked", so a restore, a start from a snapshot and a second history all get the same result.
func Lacks(ours, theirs State) (c Changes) {
	c.addRevocations(ours, theirs)
	c.addGrants(ours, theirs)
	c.addKey(ours, theirs)
	c.addPolicy(ours.Policy, theirs.Policy)
	c.addVersionRules(ours, theirs)

	for version, sum := range theirs.Uploads {
		if ours.Uploads[version] != sum {
			c.Uploads = append(c.Uploads, version)
		}
	}
	slices.Sort(c.Uploads)
	return c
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
}

// addPolicy orders two policies by the catalog's time, which never goes back within one history. That
// time stands still after a leader's clock was ahead, and the version then decides.
func (c *Changes) addPolicy(ours, theirs artifact.Policy) {
	if theirs.Text == ours.Text {
		return
	}

	c.OtherPolicy = theirs.Version
	if cmp.Or(theirs.Time.Compare(ours.Time), cmp.Compare(theirs.Version, ours.Version)) > 0 {
		c.Rules.Policy, c.Policy = theirs, theirs.Version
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
	if c.SigningKey {
		parts = append(parts, "a newer signing key")
	}
	count(len(c.Uploads), "upload")
	count(versions-len(c.Uploads), "version")
	count(len(c.Tokens), "new token")
	count(len(c.Widened), "edited token")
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
