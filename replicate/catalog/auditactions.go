package catalog

// The values of [Audit.Action]. They are stored in the catalog, so their text never changes.
const (
	ActionTokenAdd       = "token add"
	ActionTokenRevoke    = "token revoke"
	ActionTokenRevokeOwn = "token revoke own"
	ActionTokenRotate    = "token rotate"
	ActionTokenShrink    = "token shrink"
	ActionSignInRules    = "sign-in rules"

	ActionPolicyApply   = "policy apply"
	ActionWaiverApprove = "waiver approve"
	ActionWaiverDecline = "waiver decline"
	ActionViewRefused   = "view refused source"

	ActionRemove     = "remove"
	ActionUndoRemove = "undo remove"
	ActionBlock      = "block"
	ActionLiftBlock  = "lift block"
	ActionAdopt      = "adopt"
	ActionDisown     = "disown"
	ActionUpload     = "upload"

	ActionExport            = "export"
	ActionImport            = "import"
	ActionSigningKeyMake    = "signing-key make"
	ActionSigningKeyReplace = "signing-key replace"

	ActionSumDBAdd    = "sumdb add"
	ActionSumDBRetire = "sumdb retire"
	ActionSumDBUnbind = "sumdb unbind"

	ActionRecover          = "recover"
	ActionClusterCopy      = "cluster copy" // the cluster was in service when a copy of it was made
	ActionRestore          = "restore"
	ActionRestoreOlderHead = "restore an older tree head"

	ActionBucketTakeOver = "bucket take-over"
	ActionBucketMove     = "bucket move"
	ActionBucketLoss     = "bucket loss"
	ActionBucketCheck    = "bucket check" // clears an earlier ActionBucketLoss from the status
)

// isSelfService reports whether any signed-in user can cause the action.
func isSelfService(action string) bool {
	return action == ActionTokenRevokeOwn || action == ActionTokenShrink
}

// AuditLimit returns how many entries with the action the audit log can hold. Each action has its
// own limit, so that it cannot push out another. A change of a limit needs a new feature level.
func AuditLimit(action string) int64 {
	if isSelfService(action) {
		return 250_000
	}
	return 1_000_000
}

// EndsToken reports whether the action revokes or rotates a token, or reduces its permissions.
func EndsToken(action string) bool {
	switch action {
	case ActionTokenRevoke, ActionTokenRevokeOwn, ActionTokenRotate, ActionTokenShrink:
		return true
	}
	return false
}

// Restricts reports whether the action can refuse a request that was allowed before.
func Restricts(action string) bool {
	switch action {
	case ActionPolicyApply, ActionRemove, ActionBlock, ActionDisown, ActionSigningKeyReplace:
		return true
	}
	return EndsToken(action)
}
