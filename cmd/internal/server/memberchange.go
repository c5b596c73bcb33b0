package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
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
	if answer, done, err := o.forward(r.Request, body); done {
		return answer, err
	}

	o.n.log.Info("an operator is changing the members", "change", change.Verb, "node", change.ID, "from", r.RemoteAddr)
	switch change.Verb {
	case "promote":
		err = replica.Membership.Promote(ctx, change.ID)
	case "demote":
		err = replica.Membership.Demote(ctx, change.ID)
	case "remove":
		err = o.remove(ctx, change)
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

// forward sends a membership change to the leader. If this node is the leader, it returns with done
// set to false, and the caller must apply the change. If no leader responds, it retries long enough
// for an election to finish.
func (o operator) forward(r *http.Request, body []byte) (answer []byte, done bool, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), api.Timeout/2)
	defer cancel()
	for {
		notLeaderErr := o.n.membership.checkLeader()
		if notLeaderErr == nil {
			return nil, false, nil
		}

		notLeader, _ := errors.AsType[*peer.NotLeader](notLeaderErr)
		if notLeader.Leader.Address == "" || r.Header.Get(forwardedHeader) != "" {
			err = fmt.Errorf("%w: %w", notLeaderErr, artifact.ErrNoQuorum)
		} else {
			var answered bool
			answer, answered, err = o.forwardTo(ctx, notLeader.Leader, body)
			if answered {
				return answer, true, err
			}
		}

		// An election would not help if this node itself is cut off from the cluster.
		isolated := o.n.replica.CutOff() != nil || o.n.members.Health(notLeader.Leader.ID).OneWay
		if isolated || !task.Sleep(ctx, 250*time.Millisecond) {
			return nil, true, err
		}
	}
}

// forwardedHeader marks a forwarded change, which must not be forwarded again.
const forwardedHeader = "Modmirror-Passed"

// forwardTo sends a change to one node. answered is false if that node did not answer.
func (o operator) forwardTo(ctx context.Context, m peer.Member, body []byte) (answer []byte, answered bool, err error) {
	ctx, cancel := o.n.members.WhileLeader(ctx, m.ID)
	defer cancel()
	resp, err := o.n.membership.link.Do(ctx, peer.Request{
		Node:   m.ID,
		Addr:   m.Address,
		Method: api.ChangeMembers.Method,
		Path:   api.ChangeMembers.Path,
		Header: http.Header{forwardedHeader: {"1"}},
		Body:   bytes.NewReader(body),
		Size:   int64(len(body)),
	})
	if err != nil {
		return nil, false, fmt.Errorf("the leader: %w: %w", err, artifact.ErrUnavailable)
	}
	return cluster.ReadAnswer(resp)
}
