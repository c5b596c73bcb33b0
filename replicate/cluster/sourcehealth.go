package cluster

import (
	"time"

	"modmirror/mirror/base/retry"
)

// SourceHealth returns the health of a source for the cluster as a whole, given this node's own
// view of it. The pattern selects a private source, or the public upstream if it is empty.
func (o *Owners) SourceHealth(pattern string, own retry.Health) retry.Health {
	if own.State == retry.Up || !o.hasPeerThatFetches(pattern) {
		return own
	}

	// Peers probe a source as soon as one node reports its outage. If one of them still fetches
	// after that, only this node has a problem.
	if time.Since(own.Since) > 2*retry.ConfirmAfter && own.State >= retry.Down {
		return retry.Health{}
	}
	own.State = retry.Suspect
	return own
}

func (o *Owners) hasPeerThatFetches(pattern string) bool {
	for _, m := range o.members.Others() {
		s, entry, ok := o.members.LastStatus(m.ID)
		if !ok || !entry.Healthy {
			continue
		}
		if normally, _ := s.fetches(pattern); normally {
			return true
		}
	}
	return false
}
