package membership

import (
	"bytes"
	"context"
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

// Forward sends a membership change to the leader. If this node is the leader, it returns with done
// set to false, and the caller must apply the change. If no leader responds, it retries long enough
// for an election to finish.
func (m *Membership) Forward(r *http.Request, body []byte) (answer []byte, done bool, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), api.Timeout/2)
	defer cancel()
	for {
		notLeaderErr := m.CheckLeader()
		if notLeaderErr == nil {
			return nil, false, nil
		}

		notLeader, _ := errors.AsType[*peer.NotLeader](notLeaderErr)
		if notLeader.Leader.Address == "" || r.Header.Get(forwardedHeader) != "" {
			err = fmt.Errorf("%w: %w", notLeaderErr, artifact.ErrNoQuorum)
		} else {
			var answered bool
			answer, answered, err = m.forwardTo(ctx, notLeader.Leader, body)
			if answered {
				return answer, true, err
			}
		}

		// An election would not help if this node itself is cut off from the cluster.
		isolated := m.config.Replica.Load().CutOff() != nil || m.config.Members.Health(notLeader.Leader.ID).OneWay
		if isolated || !task.Sleep(ctx, 250*time.Millisecond) {
			return nil, true, err
		}
	}
}

// forwardedHeader marks a forwarded change, which must not be forwarded again.
const forwardedHeader = "Modmirror-Passed"

// forwardTo sends a change to one node. answered is false if that node did not answer.
func (m *Membership) forwardTo(ctx context.Context, to peer.Member, body []byte) (_ []byte, answered bool, _ error) {
	ctx, cancel := m.config.Members.WhileLeader(ctx, to.ID)
	defer cancel()
	resp, err := m.Link.Do(ctx, peer.Request{
		Node:   to.ID,
		Addr:   to.Address,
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
