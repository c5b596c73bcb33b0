package server

import (
	"context"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/oidc"
	"modmirror/replicate/catalog"
)

// limit is [oidc.Verifier.Limit] with the current rules.
func (i *issuers) limit(r auth.Reader) (auth.Reader, error) {
	if v := i.current.Load(); v != nil {
		return v.Limit(r)
	}
	return auth.Reader{}, fmt.Errorf("this node is stopping: %w", artifact.ErrUnavailable)
}

// auditTime bounds the wait of a reload for its row in the audit.
const auditTime = 5 * time.Second

// replaceIssuers puts reloaded issuers into force. If that can change the rights of people, it adds
// a row to the audit. Such a row also makes edges ask again about the tokens that they know.
func replaceIssuers(n *Node, v *oidc.Verifier) {
	hasPeople := len(n.issuers.providers())+len(v.Providers()) > 0
	n.issuers.use(v)
	if !hasPeople {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), auditTime)
	defer cancel()

	row := catalog.Audit{Time: time.Now().UTC().Round(0), Actor: "node " + n.replica.Registration.Self().Name,
		Action: "sign-in rules", Reason: "a reload has changed the setting oidc"}
	if err := n.replica.Proposer.Audit(ctx, row); err != nil {
		n.log.Warn("the new sign-in rules are in force but not in the audit, and edges follow within 5 minutes", "err", err)
	}
}
