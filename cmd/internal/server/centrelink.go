package server

import (
	"context"
	"net/http"
	"strings"
	"sync"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/api/edges"
	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// edgeHost connects package edges to a node.
type edgeHost struct{ n *Node }

// open opens the centre's end of the link to edges. The mirror must be open.
func (h edgeHost) open() error {
	n := h.n
	n.edges = edges.New(edges.Config{Centre: n.centre, Mirror: n.mirror, Access: n.access, Catalog: n.replica.Catalog,
		Cluster: n.replica.Cluster, Ledger: n.ledger.Own(), Log: n.log, Current: n.people.Current,
		Private: n.modules, IsPrivate: n.isPrivate, Journal: &n.changed, Issuers: h.issuers, Announce: n.ledger.Announce,
		CatchUp: h.catchUp, Requested: n.requested, Peers: h.askPeers})
	return n.metrics.Register(n.edges)
}

func (h edgeHost) issuers() []oidc.Delegation {
	if v := h.n.issuers.current.Load(); v != nil {
		return v.Delegations()
	}
	return nil
}

func (h edgeHost) catchUp(ctx context.Context, prefix string) error {
	if !catalog.IsOwnedSecret(prefix) {
		return h.n.cluster.Freshness.Check(ctx, cluster.NewTokens)
	}
	_, err := h.n.people.CatchUp(ctx, prefix)
	return err
}

const maxSightings = 16 << 20 // bytes

// askPeers implements [edges.Config.Peers]. It skips the nodes that are known to be down.
func (h edgeHost) askPeers(ctx context.Context) [][]byte {
	others := h.n.members.Others()
	answers := make([][]byte, len(others))
	var g sync.WaitGroup
	for i, other := range others {
		if _, seen, ok := h.n.members.LastStatus(other.ID); ok && !seen.Healthy {
			continue
		}
		g.Go(func() {
			q := peer.Request{Node: other.ID, Addr: other.Address, Method: http.MethodGet, Path: "/v1/edges"}
			answers[i], _ = h.n.membership.link.Call(ctx, q, nil, maxSightings) // its edges move to other nodes
		})
	}
	g.Wait()
	return answers
}

func (h edgeHost) answerPeer(r api.Request) (any, error) { return h.n.edges.Sightings(r.Context()) }

// rows returns the edges for the health page.
func (h edgeHost) rows(ctx context.Context) (all []web.Edge) {
	states := map[string]layout.State{edges.Behind: layout.Warn, edges.Silent: layout.Warn,
		edges.Stopped: layout.Note, edges.Unused: layout.Note}
	for _, e := range h.n.edges.List(ctx) {
		row := web.Edge{Name: e.Name, State: states[e.State], Label: e.State, Running: e.Running,
			Lag: e.LagText(), HitRate: e.HitRate(), Versions: strings.Join(e.Versions, ", ")}
		if e.Outdated > 0 {
			row.State, row.Label = layout.Warn, e.State+", needs an upgrade"
		}
		all = append(all, row)
	}
	return all
}

// admitsEdges reports whether the token of an edge counts on a route of the client port. A new
// route refuses it, because an edge stands in a place that the centre does not control.
func (r Route) admitsEdges() bool {
	path := r.Path()
	for _, prefix := range []string{"MODULE/", "/sumdb/", "/cached-only/sumdb/", "/vulndb", "/v1/edge/"} {
		if strings.HasPrefix(path, prefix) {
			return true
		}
	}
	return path == "/index"
}
