package server

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/oidc"
	"modmirror/replicate/catalog"
)

// issuers holds the OIDC issuers of a node, which a reload can replace. The zero value has none.
type issuers struct {
	current atomic.Pointer[oidc.Verifier]
	epoch   atomic.Uint64 // incremented after current is replaced
}

// openIssuers returns a verifier for tokens from the listed issuers, without contacting them.
func openIssuers(n *Node, list config.Issuers) (*oidc.Verifier, error) {
	dir := filepath.Join(n.config.DataDir, "oidc")
	v, err := oidc.New(oidc.Config{
		Issuers:   list,
		Dir:       dir,
		Transport: n.env.upstream,
		RetryFor:  n.config.Limits.RetryFor,
		Log:       n.log,
	})
	if err != nil {
		return nil, config.Errorf("--oidc: %v", err)
	}
	return v, nil
}

// use installs a new verifier, which may be nil, and closes the previous one.
func (i *issuers) use(v *oidc.Verifier) {
	old := i.current.Swap(v)
	i.epoch.Add(1)
	if old != nil {
		old.Close()
	}
}

// Verify implements [auth.Verifier].
func (i *issuers) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	if v := i.current.Load(); v != nil {
		return v.Verify(ctx, credential)
	}
	return auth.Reader{}, fs.ErrNotExist
}

// providers returns the OIDC issuers that are configured for browser sign-in.
func (i *issuers) providers() []*oidc.Provider {
	if v := i.current.Load(); v != nil {
		return v.Providers()
	}
	return nil
}

// delegations implements [edges.Config.Issuers].
func (i *issuers) delegations() []oidc.Delegation {
	if v := i.current.Load(); v != nil {
		return v.Delegations()
	}
	return nil
}

// limit reduces a person's rights to those that the current OIDC settings allow.
func (i *issuers) limit(r auth.Reader) (auth.Reader, error) {
	if v := i.current.Load(); v != nil {
		return v.Limit(r)
	}
	return auth.Reader{}, fmt.Errorf("this node is stopping: %w", artifact.ErrUnavailable)
}

// auditTimeout is how long a reload waits for its audit record to be committed.
const auditTimeout = 5 * time.Second

// replaceIssuers installs the OIDC issuers after a reload. If people sign in through the old or new
// issuers, their rights may change, so it writes an audit record. That record also makes edges
// revalidate their cached tokens.
func replaceIssuers(n *Node, v *oidc.Verifier) {
	hasSignIn := len(n.rules.issuers.providers())+len(v.Providers()) > 0
	n.rules.issuers.use(v)
	if !hasSignIn {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), auditTimeout)
	defer cancel()

	row := catalog.Audit{
		Time:   time.Now().UTC().Round(0),
		Actor:  "node " + n.replica.Registration.Self().Name,
		Action: catalog.ActionSignInRules,
		Reason: "a reload has changed the setting oidc",
	}
	if err := n.replica.Proposer.Audit(ctx, row); err != nil {
		n.log.Warn("the new sign-in rules are in force but not in the audit log, and edges follow within 5 minutes",
			"err", err)
	}
}
