package catalog

// The values of [Audit.Action]. They are stored in the catalog, so their text never changes.
const (
	ActionTokenAdd       = "token add"
	ActionTokenEdit      = "token edit"
	ActionTokenRevoke    = "token revoke"
	ActionTokenRevokeOwn = "token revoke own"
	ActionTokenRotate    = "token rotate"
	ActionTokenShrink    = "token shrink"
	ActionSignInRules    = "sign-in rules"
	ActionSignInCancel   = "sign-in cancel" // an admin has tried to revoke a person who had no tokens

	ActionPolicyApply    = "policy apply"
	ActionPolicyPipeline = "policy pipeline"
	ActionWaiverApprove  = "waiver approve"
	ActionWaiverDecline  = "waiver decline"
	ActionViewRefused    = "view refused source"

	ActionRemove     = "remove"
	ActionUndoRemove = "undo remove"
	ActionBlock      = "block"
	ActionLiftBlock  = "lift block"
	ActionAdopt      = "adopt"
	ActionDisown     = "disown"
	ActionUpload     = "upload"
	ActionTagMove    = "tag move"
	ActionTagDismiss = "tag dismiss" // clears all earlier ActionTagMove entries from the status

	ActionExport            = "export"
	ActionImport            = "import"
	ActionSigningKeyMake    = "signing-key make"
	ActionSigningKeyReplace = "signing-key replace"
	ActionSigningKeyRetire  = "signing-key retire" // names a key that has been replaced

	ActionSumDBAdd    = "sumdb add"
	ActionSumDBRetire = "sumdb retire"
	ActionSumDBUnbind = "sumdb unbind"

	ActionNodeAdd     = "node add"
	ActionNodeRemove  = "node remove"
	ActionNodePromote = "node promote"
	ActionNodeDemote  = "node demote"

	ActionFinalize         = "cluster finalize"
	ActionRecover          = "recover"
	ActionClusterCopy      = "cluster copy"   // the cluster has noticed a second history
	ActionClusterReject    = "cluster reject" // the operator has decided against a second history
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
