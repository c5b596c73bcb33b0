package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// The cluster runs its own checksum database for private modules, which every node serves from its
// catalog. A node that lags behind may be asked for a record or tile that it does not have yet.
// This file lets such a node get the data from a peer, with POST /v1/own.

// ownLogTimeout is the timeout for asking a peer for a tile or lookup from the cluster's own
// checksum database.
const ownLogTimeout = 5 * time.Second

// ownLogRequest is the body of POST /v1/own.
type ownLogRequest struct {
	Name    string `json:"name"`
	Path    string `json:"path"`    // relative to /sumdb/NAME/
	Private bool   `json:"private"` // the client may read private records of the module
}

// HandleOwn registers the function that handles requests from [RaftLog.AskOwn]. The function must
// not forward them to other nodes.
func (l *RaftLog) HandleOwn(answer func(ctx context.Context, name, path string, private bool) ([]byte, error)) {
	l.Link.Handle("POST /v1/own", Answering(func(r *http.Request) ([]byte, error) {
		var q ownLogRequest
		const maxBody = 8 << 10
		if err := ReadJSON(r, maxBody, &q); err != nil {
			return nil, err
		}
		return answer(r.Context(), q.Name, q.Path, q.Private)
	}))
}

// AskOwn gets a tile or a lookup for the cluster's own checksum database from another member. If no
// member can answer, the error matches [artifact.ErrUnavailable].
func (l *RaftLog) AskOwn(ctx context.Context, name, path string, private bool) ([]byte, error) {
	body, err := json.Marshal(ownLogRequest{Name: name, Path: path, Private: private})
	if err != nil {
		return nil, err
	}

	const maxAttempts = 2
	members := l.Members.mostCurrent()
	for _, m := range members[:min(len(members), maxAttempts)] {
		if b, err := l.askOwn(ctx, m, body); err == nil {
			return b, nil
		}
	}
	return nil, fmt.Errorf("no other node can serve this request: %w", artifact.ErrUnavailable)
}

// mostCurrent returns the other members that are not known to be unreachable: first the leader, and
// then the others by how much of the Raft log they have applied. A polled status can be seconds old,
// so a member that seems to be no further than this node is included too.
func (m *Members) mostCurrent() []peer.Member {
	leader, _ := m.Leader()
	members := slices.DeleteFunc(m.Nearest(), func(o peer.Member) bool { return m.Health(o.ID).IsDown() })

	applied := map[string]uint64{}
	for _, o := range members {
		status, _, _ := m.LastStatus(o.ID)
		applied[o.ID] = status.Applied
	}
	applied[leader.ID] = math.MaxUint64

	slices.SortStableFunc(members, func(a, b peer.Member) int { return cmp.Compare(applied[b.ID], applied[a.ID]) })
	return members
}

func (l *RaftLog) askOwn(ctx context.Context, m peer.Member, question []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, ownLogTimeout)
	defer cancel()
	ctx, stop := l.Members.WhileAlive(ctx, m)
	defer stop()

	req := peer.Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: "/v1/own"}
	return l.Link.Call(ctx, req, question, maxResponseSize)
}
