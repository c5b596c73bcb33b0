// Package requests joins the slow, failed and running requests of all nodes, for modmirror requests
// and its pages. Package report/requests keeps those of one node.
//
// A query first gets the matching requests from each node. It then asks the nodes for which these
// have waited what they did meanwhile. That work may belong to another client or to a prefetch, so
// only the id of the call selects it.
package requests

import (
	"context"
	"fmt"
	"slices"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/ledger"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard"
	"modmirror/replicate/peer"
)

const (
	maxRequests  = 2000             // in one response
	maxHops      = 3                // an owner may wait for a further node
	maxQueries   = 2                // at a time, because each holds the responses of all nodes in memory
	queryWait    = 16 * time.Second // for one of these slots
	maxErrorText = 200
	longBuild    = time.Hour
	timeLayout   = "2006-01-02 15:04:05 UTC"
)

// Config configures a [Server].
type Config struct {
	List     *requests.List
	Guard    *guard.Guard
	Recorder *ledger.Recorder // reaches the other nodes
	Now      func() time.Time // the cluster time

	Restarted    bool // the node has run before, and has lost the list of that run
	HidesClients bool
	IsEdge       bool
	HasProxies   bool // --trusted-proxies is set
}

// Server answers queries about requests.
type Server struct {
	config  Config
	freezes freezes
	// Admins have slots of their own, so that other clients cannot keep them waiting.
	adminQueries, ownQueries task.Semaphore
}

// New returns a Server.
func New(c Config) *Server {
	return &Server{
		config:       c,
		adminQueries: make(task.Semaphore, maxQueries),
		ownQueries:   make(task.Semaphore, maxQueries),
	}
}

// row is a request with the name of the node that has served it.
type row struct {
	requests.Entry
	node      string
	isRetried bool // the try was abandoned for another one
}

// nodeResult is the response of one node, or the reason why there is none.
type nodeResult struct {
	nodeAnswer
	node string
	err  error
}

// List implements [api.ListRequests].
func (s *Server) List(r api.Request, q api.RequestQuery) (api.RequestList, error) {
	ctx, now := r.Context(), s.config.Now()
	f, err := q.Filter(now)
	if err != nil {
		return api.RequestList{}, artifact.BadRequest("%v", err)
	}

	queries, isOwn := s.adminQueries, !r.Caller.Admin
	if isOwn {
		queries = s.ownQueries
		if f.Client, err = ownClient(r.Caller, f.Client); err != nil {
			return api.RequestList{}, err
		}
	}

	waitCtx, cancel := context.WithTimeout(ctx, queryWait)
	defer cancel()
	if !queries.Acquire(waitCtx) {
		return api.RequestList{}, fmt.Errorf("other queries for requests are running: %w", artifact.ErrUnavailable)
	}
	defer queries.Release()

	results := ledger.Gather(s.config.Recorder, func(m peer.Member) nodeResult {
		return s.queryNode(ctx, m, nodeQuery{RequestFilter: f})
	})
	if isOwn {
		keepOwn(results, r.Caller, func(modulePath string) bool {
			_, err := s.config.Guard.MayRead(r.Request, modulePath)
			return err == nil
		})
	}
	rows, isCut := merge(results)
	results = append(results, s.explain(ctx, rows, results)...)
	rows = joinTries(rows)

	list := newList(f, rows)
	if f.ID != "" && len(rows) > 0 && rows[0].Start.Sub(f.Since) > longBuild {
		f.Since = rows[0].Start.Add(-longBuild) // a whole build may share the id, but earlier losses do not concern it
	}
	list.Warnings = warnings(f, now, results)
	list.Notes = s.notes(list, rows, results[0].Started)
	if isOwn {
		hideFromClient(&list, r.Caller)
	}
	if isCut {
		list.Warnings = append(list.Warnings, fmt.Sprintf(
			"more than %d requests match, so the oldest are left out; select a client or a shorter period", maxRequests))
	}
	return list, ctx.Err()
}

// notes says what the list cannot see, and explains the steps that depend on its place.
func (s *Server) notes(list api.RequestList, rows []row, started time.Time) (all []string) {
	// The moments between two listed tries are also at the balancer, but need no explanation.
	if slices.ContainsFunc(list.Steps, func(s api.RequestStep) bool { return s.Step == trace.Balancer && s.Seconds >= 1 }) {
		all = append(all, "balancer is the time before a node began to serve a request, such as a try at a frozen or "+
			"unreachable node; if every request has the same, compare the clocks of the load balancer and the nodes")
	}
	if s.config.HasProxies || slices.ContainsFunc(rows, func(r row) bool { return r.IsProxied }) {
		all = append(all, "behind a load balancer or proxy, this list cannot see the client's link; "+
			"if a build waited much longer than the list explains, check that link")
	}
	if s.config.IsEdge {
		all = append(all, "this edge lists only its own requests, since "+started.Format(timeLayout)+
			"; pull is its link to the primary mirror; for the details of a step at the primary mirror, "+
			"an admin runs modmirror requests --id ID there")
	}
	return all
}

// queryNode returns a node's response, with its times corrected to this node's cluster time.
func (s *Server) queryNode(ctx context.Context, m peer.Member, q nodeQuery) nodeResult {
	q.Now = s.config.Now()
	sent := time.Now()
	a, err := ledger.QueryNode(ctx, s.config.Recorder, m, PeerRequests, q, s.queryLocal)

	// The node has taken q.Now for the present. Its own clock tells how long the query was under
	// way, and the round trip limits the error of a wrong clock.
	delay := min(max(a.Now.Sub(q.Now), 0), time.Since(sent))
	for i := range a.Entries {
		a.Entries[i].Start = a.Entries[i].Start.Add(delay)
	}
	return nodeResult{nodeAnswer: a, node: m.Name, err: err}
}

// merge returns the newest requests of all nodes, oldest first. It leaves out the requests between
// nodes, unless an id matches nothing else, like that of a prefetch.
func merge(results []nodeResult) (rows []row, isCut bool) {
	for _, r := range results {
		isCut = isCut || r.IsCut
		for _, e := range r.Entries {
			rows = append(rows, row{Entry: e, node: r.node})
		}
	}
	if slices.ContainsFunc(rows, func(r row) bool { return r.For == "" }) {
		rows = slices.DeleteFunc(rows, func(r row) bool { return r.For != "" })
	}

	slices.SortStableFunc(rows, func(a, b row) int { return a.Start.Compare(b.Start) })
	return rows[max(len(rows)-maxRequests, 0):], isCut || len(rows) > maxRequests
}

// explain replaces each wait for another node with the steps of that node, if it has kept them. It
// returns the results of the nodes that respond no longer.
func (s *Server) explain(ctx context.Context, rows []row, earlier []nodeResult) (failed []nodeResult) {
	responds := map[string]bool{}
	for _, r := range earlier {
		responds[r.node] = r.err == nil
	}

	asked, found := map[string]bool{}, map[string][]trace.Step{} // by call
	for range maxHops {
		calls := map[string][]string{} // by node
		for _, r := range rows {
			for _, step := range r.Steps {
				if step.Call != "" && responds[step.Node] && !asked[step.Call] {
					calls[step.Node], asked[step.Call] = append(calls[step.Node], step.Call), true
				}
			}
		}

		results := ledger.Gather(s.config.Recorder, func(m peer.Member) nodeResult {
			if len(calls[m.Name]) == 0 {
				return nodeResult{}
			}
			return s.queryNode(ctx, m, nodeQuery{Calls: calls[m.Name]})
		})

		for _, r := range results {
			if r.err != nil {
				failed, responds[r.node] = append(failed, r), false
			}
			for _, e := range r.Entries {
				if e.Running && len(e.Steps) > 0 {
					e.Steps[len(e.Steps)-1].Took += requests.Keep // the open step covers the rest of the wait
				}
				found[e.Parent] = e.Steps
			}
		}

		for i, r := range rows {
			rows[i].Steps = nil
			for _, step := range r.Steps {
				rows[i].Steps = append(rows[i].Steps, step.Explain(found[step.Call])...)
			}
		}
	}
	return failed
}

// warnings says which requests of a period may be missing.
func warnings(f api.RequestFilter, now time.Time, results []nodeResult) (all []string) {
	expiry, hasExpired := now.Add(-requests.Keep), false
	for _, r := range results {
		warn := func(format string, args ...any) { all = append(all, "node "+r.node+fmt.Sprintf(format, args...)) }
		if r.err != nil {
			warn(" is missing from the result: %s", artifact.PublicText(r.err, maxErrorText))
			continue
		}

		hasExpired = hasExpired || r.Started.Before(expiry)
		if r.Restarted && r.Started.After(f.Since) && r.Started.After(expiry) {
			warn(" restarted at %s, so its earlier requests are missing", r.Started.Format(timeLayout))
		}
		if !r.Restarted && r.Started.After(f.Until) { // such as a replaced pod
			warn(" has run only since %s; if it has replaced a node, that node's requests are missing",
				r.Started.Format(timeLayout))
		}
		if r.Displaced.After(f.Since) {
			warn(" had no room for all requests, so some up to %s are missing", r.Displaced.Format(timeLayout))
		}
		if r.HidesClients && f.Client != "" {
			warn(" has --ledger-keep 0 and names no clients, so its requests are missing; select no client")
		}
	}

	if hasExpired && f.Since.Before(expiry) {
		all = append(all, "nodes keep requests for 24 hours, so those before "+expiry.Format(timeLayout)+" are missing")
	}
	return all
}
