package cluster

import (
	"slices"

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

// rulesOf computes the Rules from the last row of each action.
func rulesOf(audit catalog.AuditSummary) Rules {
	// Rows with unknown actions may have changed every kind of rule.
	r := Rules{NewTokens: audit.Unknown, RevokedTokens: audit.Unknown, VersionRules: audit.Unknown}
	for _, c := range audit.Actions {
		if rule, ok := ruleChangedBy(c.Action); ok {
			r[rule] = max(r[rule], c.Last)
		}
	}
	return r
}

// ruleChangedBy returns the rule that an action changes, if any.
func ruleChangedBy(action string) (_ Rule, ok bool) {
	switch action {
	case catalog.ActionTokenAdd:
		return NewTokens, true
	case catalog.ActionTokenRevoke, catalog.ActionTokenRevokeOwn, catalog.ActionTokenRotate, catalog.ActionTokenShrink,
		catalog.ActionTokenEdit:
		return RevokedTokens, true
	case catalog.ActionWaiverDecline, catalog.ActionViewRefused, catalog.ActionUpload, catalog.ActionPolicyPipeline,
		catalog.ActionTagMove, catalog.ActionTagDismiss, catalog.ActionFinalize, catalog.ActionSignInCancel,
		catalog.ActionNodeAdd, catalog.ActionNodeRemove, catalog.ActionNodePromote, catalog.ActionNodeDemote:
		return 0, false
	}
	return VersionRules, true
}

// last returns the number of the latest audit row that changed any rule.
func (r Rules) last() int64 { return slices.Max(r[:]) }
