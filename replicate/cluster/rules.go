package cluster

import (
	"slices"
	"strings"

	"modmirror/replicate/catalog"
)

// Rule is a category of access rules that operators can change.
type Rule int

// The kinds of rules.
const (
	NewTokens     Rule = iota
	RevokedTokens      // tokens that were revoked, rotated or restricted
	VersionRules       // the policy, version removals, and all other audited changes
)

var ruleNames = [...]string{"a new token", "the revocation of a token", "a change of the policy or the removals"}

// Rules holds, for each [Rule], the number of the audit row that last changed it. Row numbers are
// the same on all nodes, so they can be compared between nodes.
type Rules [len(ruleNames)]int64

// rulesOf computes the Rules from audit rows, which must be sorted oldest first.
func rulesOf(audit []catalog.Audit) (r Rules) {
	for i, a := range audit {
		// Any rows older than audit[0] have been pruned. Assume that they changed every kind of
		// rule.
		if i == 0 {
			lastPruned := a.Number - 1
			r = Rules{NewTokens: lastPruned, RevokedTokens: lastPruned, VersionRules: lastPruned}
		}
		switch {
		case a.Action == "token add":
			r[NewTokens] = a.Number
		case strings.HasPrefix(a.Action, "token "): // a token was revoked, rotated or lost rights
			r[RevokedTokens] = a.Number
		case a.Action == "waiver decline", a.Action == "view refused source":
			continue // these actions change no rule
		default:
			r[VersionRules] = a.Number
		}
	}
	return r
}

// last returns the number of the latest audit row that changed any rule.
func (r Rules) last() int64 { return slices.Max(r[:]) }
