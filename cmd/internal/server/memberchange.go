package server

import (
	"encoding/json"
	"fmt"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
)

// changeMembers handles a request to change the cluster's membership. If this node is not the
// leader, it forwards the request.
func (o operator) changeMembers(r api.Request, change api.MemberChange) ([]byte, error) {
	body, err := json.Marshal(change)
	if err != nil {
		return nil, err
	}

	ctx := r.Context()
	replica := o.n.replica
	if answer, done, err := o.n.membership.Forward(r.Request, body); done {
		return answer, err
	}

	o.n.log.Info("an operator is changing the members", "change", change.Verb, "node", change.ID, "from", r.RemoteAddr)
	audited := func(apply func() error) error { return o.n.membership.Audited(ctx, change.By, change.ID, apply) }
	switch change.Verb {
	case "promote":
		err = audited(func() error { return replica.Membership.Promote(ctx, change.ID) })
	case "demote":
		err = audited(func() error { return replica.Membership.Demote(ctx, change.ID) })
	case "remove":
		var removed api.MemberRemoved
		err := audited(func() (err error) {
			removed, err = o.remove(ctx, change)
			return err
		})
		if err != nil {
			return nil, err
		}
		return json.Marshal(removed)
	case "transfer":
		err = replica.Handover.Transfer(ctx, change.ID)
		if err == nil {
			o.n.members.PinLeader()
		}
	default:
		err = fmt.Errorf("unknown verb %q; want promote, demote, remove or transfer: %w", change.Verb, artifact.ErrMalformed)
	}
	return []byte("done\n"), err
}
