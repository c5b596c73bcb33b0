package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"modmirror/cmd/modmirror/control"
	"modmirror/cmd/modmirror/policyapi"
	"modmirror/cmd/modmirror/room"
	"modmirror/cmd/modmirror/tokens"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// handleOperators answers what commands ask of this node, on the internal port.
//
//	GET  /v1/cluster   the cluster as this node sees it
//	POST /v1/members   promote, demote or remove a member, or transfer the leadership
//	GET  /v1/catalog   the catalog as it is at one moment, sealed, for a backup
//	GET  /v1/audit     which acts of operators are kept in mind
//	GET  /v1/scrub     how the scrub of this node is
//	POST /v1/scrub     begin a full scrub, or end it
//	POST /v1/gc        collect garbage now, or say what would be collected
//	POST /v1/ack-fork  go on after a checksum database has signed two histories
//	POST /v1/retire    end a name of the own checksum database
//
// and what is about tokens, removals and the policy, see [node.administer].
func (n *node) handleOperators() {
	l := n.membership.link
	l.Handle("GET /v1/cluster", cluster.Answering(func(r *http.Request) (any, error) { return n.observer.View(r.Context()), nil }))
	l.Handle("POST /v1/members", cluster.Answering(n.handleMembers))
	l.Handle("GET /v1/catalog", n.sendCatalog())
	l.Handle("GET /v1/audit", cluster.Answering(n.handleAudit))
	l.Handle("GET /v1/scrub", cluster.Answering(func(*http.Request) (any, error) { return n.mirror.Keeper().Report(), nil }))
	l.Handle("POST /v1/scrub", cluster.Answering(n.handleScrub))
	l.Handle("POST /v1/gc", cluster.Answering(n.handleGC))
	l.Handle("POST /v1/ack-fork", cluster.Answering(n.handleAckFork))
	l.Handle("POST "+control.RetirePath, cluster.Answering(n.handleRetire))
	for _, pattern := range []string{"GET " + tokens.Path, "POST " + tokens.Path, "POST " + tokens.RevokePath, "GET " + room.Path, "POST " + room.Path, "GET " + policyapi.Path, "POST " + policyapi.Path} {
		l.Handle(pattern, cluster.Answering(func(r *http.Request) (any, error) { return n.administer(r, "") }))
	}
}

// handleMembers changes who belongs to the cluster, at the leader, to which any other node passes it on.
func (n *node) handleMembers(r *http.Request) (any, error) {
	b, err := cluster.ReadBody(r, 4<<10)
	if err != nil {
		return nil, err
	}
	var c control.MemberChange
	if err := json.Unmarshal(b, &c); err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrMalformed)
	}
	ctx := r.Context()
	if answer, done, err := n.passOn(r, b); done {
		return answer, err
	}
	n.log.Info("an operator changes the members", "change", c.Verb, "node", c.ID, "from", r.RemoteAddr)
	switch c.Verb {
	case "promote":
		err = n.replica.Promote(ctx, c.ID)
	case "demote":
		err = n.replica.Demote(ctx, c.ID)
	case "remove":
		if err = n.replica.Remove(ctx, c.ID); err == nil {
			n.membership.link.Drop(c.ID)
		}
	case "transfer":
		if c.ID == "" {
			err = n.replica.TransferLeadership(ctx)
		} else {
			err = n.replica.TransferLeadershipTo(ctx, c.ID)
		}
		if err == nil {
			n.leadership.Placed()
		}
	default:
		err = fmt.Errorf("%q is no change of members: %w", c.Verb, artifact.ErrMalformed)
	}
	return []byte("done\n"), err
}

// passOn hands a change over to the leader. It is not done if that is this node. While there is no leader, or the one that
// was known does not answer, it waits as long as an election may take.
func (n *node) passOn(r *http.Request, body []byte) (answer any, done bool, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), control.Timeout/2)
	defer cancel()
	for {
		why := n.membership.isLeader()
		if why == nil {
			return nil, false, nil
		}
		var not *peer.NotLeader
		errors.As(why, &not)
		switch passed := r.Header.Get(passedHeader) != ""; {
		case not.Leader.Address == "" || passed:
			err = fmt.Errorf("%w: %w", why, artifact.ErrNoQuorum)
		default:
			var said bool
			if answer, said, err = n.passTo(ctx, not.Leader, body); said {
				return answer, true, err
			}
		}
		select {
		case <-ctx.Done():
			return nil, true, err
		case <-time.After(250 * time.Millisecond):
		}
	}
}

// passedHeader marks a change that was passed on: it is not passed on again.
const passedHeader = "Modmirror-Passed"

// passTo hands a change over to one node. said is false if that did not answer.
func (n *node) passTo(ctx context.Context, m peer.Member, body []byte) (answer any, said bool, err error) {
	ctx, cancel := n.members.WhileLeader(ctx, m.ID)
	defer cancel()
	resp, err := n.membership.link.Do(ctx, peer.Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: "/v1/members",
		Header: http.Header{passedHeader: {"1"}}, Body: bytes.NewReader(body), Size: int64(len(body))})
	if err != nil {
		return nil, false, fmt.Errorf("the leader: %w: %w", err, artifact.ErrUnavailable)
	}
	return cluster.ReadAnswer(resp)
}

// sendCatalog makes the handler that sends the catalog to a backup, to one at a time: as long as it is read, no page of it that
// is freed meanwhile is used again. What breaks off has no seal, and whoever receives it sees that.
func (n *node) sendCatalog() http.Handler {
	sending := make(chan struct{}, 1)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case sending <- struct{}{}:
			defer func() { <-sending }()
		default:
			cluster.SendError(w, fmt.Errorf("another backup receives the catalog of this node: ask again later, or another node: %w", artifact.ErrUnavailable))
			return
		}
		seq, _ := n.replica.Root()
		n.eraser.BackupStarts(seq)
		defer n.eraser.BackupReads()
		out := &counted{ResponseWriter: w}
		err := n.replica.Send(r.Context(), out)
		switch {
		case err == nil:
		case out.n == 0:
			cluster.SendError(w, err)
		default:
			if !errors.Is(err, r.Context().Err()) {
				n.log.Warn("the catalog is sent to a backup in part", "to", r.RemoteAddr, "bytes", out.n, "err", err)
			}
			panic(http.ErrAbortHandler)
		}
	})
}

// counted counts what is written.
type counted struct {
	http.ResponseWriter
	n int64
}

func (c *counted) Write(p []byte) (int, error) {
	n, err := c.ResponseWriter.Write(p)
	c.n += int64(n)
	return n, err
}

// gcRequest is the body of POST /v1/gc.
type gcRequest struct {
	DryRun bool `json:"dryRun"`
}

// handleGC collects garbage for modmirror gc.
func (n *node) handleGC(r *http.Request) (any, error) {
	var q gcRequest
	if err := cluster.ReadJSON(r, 1<<10, &q); err != nil {
		return nil, err
	}
	if !q.DryRun {
		n.log.Info("an operator has garbage collected", "from", r.RemoteAddr)
	}
	return n.mirror.Garbage().Collect(r.Context(), q.DryRun)
}

// handleScrub begins or ends a scrub for modmirror scrub.
func (n *node) handleScrub(r *http.Request) (any, error) {
	b, err := cluster.ReadBody(r, 4<<10)
	if err != nil {
		return nil, err
	}
	var q control.ScrubRequest
	if err := json.Unmarshal(b, &q); err != nil || q.Speed < 0 {
		return nil, fmt.Errorf("%d bytes a second: %v: %w", q.Speed, err, artifact.ErrMalformed)
	}
	n.log.Info("an operator asks for a scrub", "speed", q.Speed, "stop", q.Stop, "from", r.RemoteAddr)
	if q.Stop {
		n.mirror.Keeper().Scrubber().Stop()
		return control.ScrubStarted{}, nil
	}
	return control.ScrubStarted{Asked: n.mirror.Keeper().Scrubber().Start(q.Speed)}, nil
}

// handleAudit lists the acts of operators for modmirror cluster audit.
func (n *node) handleAudit(r *http.Request) (any, error) {
	all, err := n.replica.Audits(r.Context())
	if all == nil {
		all = []catalog.Audit{}
	}
	return all, err
}

// handleAckFork acknowledges a fork for modmirror sumdb ack-fork.
func (n *node) handleAckFork(r *http.Request) (any, error) {
	var q control.AckForkRequest
	if err := cluster.ReadJSON(r, 4<<10, &q); err != nil {
		return nil, err
	}
	evidence, err := control.AckFork(r.Context(), n.replica, q.Database)
	if err == nil {
		n.log.Info("an operator acknowledged a fork", "database", q.Database, "from", r.RemoteAddr)
	}
	return []byte(evidence), err
}
