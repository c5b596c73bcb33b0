package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"modmirror/mirror/base/task"
)

// Joiner adds nodes to the cluster.
type Joiner interface {
	// Join adds the node as a nonvoter, and waits for the change to be committed. It also succeeds
	// if the node is already a member. On a follower it returns a *NotLeader. The joining node
	// gives up after a permanent *Refusal, and retries after any other error.
	Join(ctx context.Context, h Hello) error
}

// NotLeader is the error that a follower returns to redirect a joining node to the leader.
type NotLeader struct{ Leader Member } // Leader is the zero value if there is none

// Error implements error.
func (e *NotLeader) Error() string {
	if e.Leader.ID == "" {
		return "no node leads the cluster now"
	}
	return "node " + short(e.Leader.ID) + " at " + e.Leader.Address + " leads the cluster"
}

// HandleJoin registers the handler for POST /v1/join?cluster=C, through which a new node requests
// to join the cluster.
func (l *Link) HandleJoin(j Joiner) {
	l.handleOpen("POST /v1/join", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l.Self().Cluster == "" {
			http.Error(w, "this node has no cluster itself yet", http.StatusServiceUnavailable)
			return
		}
		h, want := From(r), r.FormValue("cluster")
		if want != l.Self().Cluster {
			h.Cluster = want
			l.writeRefusal(w, r, refuseForeign(h, l.Self()))
			return
		}

		err := j.Join(r.Context(), h)
		notLeader, isFollower := errors.AsType[*NotLeader](err)
		switch {
		case isFollower:
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusConflict)
			json.NewEncoder(w).Encode(notLeader)
		case ClassOf(err) != "":
			l.writeRefusal(w, r, asRefusal(err))
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}))
}

// Join asks the cluster's leader to add this node. It finds the leader through the given members.
// It retries until this node is a member or is refused permanently, or until ctx is done.
func (l *Link) Join(ctx context.Context, cluster string, members []Member) error {
	if len(members) == 0 {
		return errors.New("join a cluster: no member of it is known")
	}

	for i := 0; ; i++ {
		m := members[i%len(members)]
		err := l.joinOnce(ctx, cluster, m)
		if err == nil {
			return nil
		}

		key := "join " + m.Address
		if r, ok := errors.AsType[*Refusal](err); ok {
			if r.Permanent() {
				return fmt.Errorf("join cluster %s: %w", short(cluster), err)
			}
			// Rate limit each distinct refusal separately, because a later one may tell the
			// operator how to fix the problem.
			key += " " + r.Text
		}

		l.reportRefusal(err)
		if l.logLimit.allow(key, time.Now()) {
			l.log.Warn("cannot join the cluster yet, trying again", "address", m.Address, "err", err)
		}

		if !task.Sleep(ctx, retryDelay(i, l.config.maxRetryDelay)) {
			return fmt.Errorf("join cluster %s: %w, last: %w", short(cluster), ctx.Err(), err)
		}
	}
}

// joinOnce sends a join request to m, and follows up to two redirects to the leader.
func (l *Link) joinOnce(ctx context.Context, cluster string, m Member) error {
	const maxRedirects = 2
	for hop := 0; ; hop++ {
		next, err := l.askToJoin(ctx, cluster, m)
		redirected := err != nil && next.ID != "" && next != m
		if !redirected || hop == maxRedirects {
			return err
		}
		m = next
	}
}

// askToJoin sends one join request to m. If m is a follower, askToJoin returns the leader that m
// reported, along with a [NotLeader] error.
func (l *Link) askToJoin(ctx context.Context, cluster string, m Member) (leader Member, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	q := Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: "/v1/join?cluster=" + url.QueryEscape(cluster)}
	resp, err := l.Do(ctx, q)
	if err != nil {
		return leader, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return leader, nil
	}

	// A read error is ignored, because the status code has already shown that the request failed.
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxText))
	if resp.StatusCode == http.StatusConflict {
		var e NotLeader
		if json.Unmarshal(body, &e) == nil && (e.Leader.ID == "" || e.Leader.check() == nil) {
			return e.Leader, &e
		}
	}
	return leader, &StatusError{Code: resp.StatusCode, Text: string(body)}
}
