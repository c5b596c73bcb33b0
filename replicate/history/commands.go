package history

import (
	"time"

	"modmirror/replicate/catalog"
)

// Commands returns the commands that put r into force in a catalog whose policy has the given
// version. The audit log names by as the actor of the revocations. The key needs its secret, and so
// has [KeyChange.Commands].
func (r Restrictions) Commands(by string, now time.Time, policyVersion int64) (all []catalog.Command) {
	for _, t := range r.Tokens {
		if t.Owner == "" {
			all = append(all, catalog.RevokeCommand{ID: t.ID, At: now, By: by})
		} else {
			all = append(all, catalog.RevokeOwnedCommand{Owner: t.Owner, ID: t.ID, At: now, By: by})
		}
	}
	for _, removal := range r.Removals {
		all = append(all, catalog.RemovalCommand{Removal: removal})
	}
	for _, block := range r.Blocks {
		all = append(all, catalog.BlockCommand{Block: block})
	}

	if r.Policy.Version > 0 {
		c := catalog.PolicyCommand{Version: policyVersion + 1, By: r.Policy.By, Text: r.Policy.Text}
		for _, rule := range r.Policy.Rules {
			c.Keys = append(c.Keys, rule.Key)
		}
		all = append(all, c)
	}
	return all
}
