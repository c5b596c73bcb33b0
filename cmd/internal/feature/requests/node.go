package requests

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/guard/ledger"
)

// PeerRequests is the endpoint at which other nodes query the requests of this one.
var PeerRequests = api.Post[nodeQuery, nodeAnswer]("/v1/requests/node", api.ClusterToken, 4<<20)

// nodeQuery is a query for the list of one node.
type nodeQuery struct {
	api.RequestFilter
	Now time.Time `json:"now"` // the sender's clock, to which the node converts its times
	// Calls replaces the filter. It selects requests of other nodes by their parent id.
	Calls []string `json:"calls,omitempty"`
}

type nodeAnswer struct {
	Entries []requests.Entry `json:"entries"`
	IsCut   bool             `json:"cut,omitempty"` // older entries match too
	Now     time.Time        `json:"now"`           // the node's own cluster time

	Started      time.Time `json:"started"`
	Restarted    bool      `json:"restarted,omitempty"`
	Displaced    time.Time `json:"displaced,omitzero"` // the end of the newest lost request that could match
	HidesClients bool      `json:"hidesClients,omitempty"`
}

// AnswerPeer implements [PeerRequests].
func (s *Server) AnswerPeer(r api.Request, q nodeQuery) (nodeAnswer, error) {
	return s.queryLocal(r.Context(), q)
}

func (s *Server) queryLocal(ctx context.Context, q nodeQuery) (nodeAnswer, error) {
	a := nodeAnswer{Now: s.config.Now(), Restarted: s.config.Restarted, HidesClients: s.config.HidesClients}
	now := time.Now()
	convert := func(t time.Time) time.Time { return q.Now.Add(t.Sub(now)) } // the monotonic clock gives the age

	snapshot := s.config.List.Snapshot(ctx)
	a.Started = convert(snapshot.Started)
	if t := q.lastDisplaced(snapshot); !t.IsZero() {
		a.Displaced = convert(t)
	}

	slices.Sort(q.Calls)
	for _, e := range snapshot.Entries {
		e.Steps = s.freezes.stepsOf(e)
		e.Start = convert(e.Start)
		if a.HidesClients && e.Client != "" {
			e.Err = strings.ReplaceAll(e.Err, e.Client, "the client")
			e.Reason = strings.ReplaceAll(e.Reason, e.Client, "the client")
			e.Client, e.Address = "", ""
		}
		if q.selects(e) {
			a.Entries = append(a.Entries, e)
		}
	}

	if len(a.Entries) > maxRequests && len(q.Calls) == 0 {
		a.Entries, a.IsCut = a.Entries[len(a.Entries)-maxRequests:], true
	}
	return a, nil
}

// selects reports whether e matches. q.Calls must be sorted.
func (q nodeQuery) selects(e requests.Entry) bool {
	if len(q.Calls) > 0 {
		_, isCall := slices.BinarySearch(q.Calls, e.Parent)
		return isCall && e.For != ""
	}

	matchesID := q.ID == "" && e.For == "" || q.ID != "" && (q.ID == e.ID || q.ID == e.Trace)
	inPeriod := !e.End().Before(q.Since) && !e.Start.After(q.Until)
	return matchesID && inPeriod && (q.selectsClient(e.Client) || q.selectsClient(e.Address))
}

func (q nodeQuery) selectsClient(name string) bool {
	return ledger.Query{Client: q.Client}.SelectsClient(name)
}

// lastDisplaced returns the end of the newest request that was dropped for lack of room, and may
// have been one of q's client. The requests of a token may have come from any address.
func (q nodeQuery) lastDisplaced(s requests.Snapshot) time.Time {
	last := s.DisplacedAny
	for name, t := range s.Displaced {
		mayMatch := q.selectsClient(name) || isAddress(q.Client) && !isAddress(name)
		if mayMatch && t.After(last) {
			last = t
		}
	}
	return last
}

func isAddress(client string) bool {
	_, err := netip.ParseAddr(client)
	return err == nil
}
