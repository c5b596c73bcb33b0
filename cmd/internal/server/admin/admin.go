// Package admin has the handlers of the operator API for tokens, removals, the policy, malware
// blocks and the ledger. Package api declares their endpoints, and [ClientPort] serves them to
// clients.
//
// A policy is one entry of the Raft log, so a crash cannot leave half of it in force.
package admin

import (
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/origin"
	"modmirror/replicate/backup/tend"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
	"modmirror/replicate/tokens"
)

// Rules provides the API handlers that manage tokens and remove module versions.
type Rules struct {
	Raft    *cluster.RaftLog
	Catalog origin.Catalog
	People  *tokens.Tokens
	Expiry  *tokens.Expiry
	Private *private.List
	Bucket  *tend.Maintainer // nil unless --bucket is set
	// Site decides whether this mirror is allowed to undo a removal.
	Site *sites.Site
	// Centre provides the cluster's public key, which is included in tokens issued for edges.
	Centre *sites.Centre
}
