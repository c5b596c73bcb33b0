package server

import (
	"strings"

	"modmirror/cmd/internal/feature/centre"
	"modmirror/replicate/sites"
)

// newCentre returns the component that signs this cluster's rules for edges and other mirrors.
func newCentre(n *Node) *sites.Centre {
	host := centre.Host{Cluster: n.cluster, Guard: n.modules.Guard, Private: n.isPrivate}
	return sites.NewCentre(sites.CentreConfig{
		Host:         host,
		Replica:      n.replica,
		Feeds:        n.rules.feeds.Feeds,
		Private:      n.privateModules,
		Databases:    keysOf(n.sources.specs),
		RequireLogin: n.config.Access.RequireLogin,
		NoBlocks:     n.config.Malware.Off,
	})
}

// openEdges sets up the server that handles requests from this mirror's edges.
func openEdges(n *Node) (*centre.Server, error) {
	s := centre.New(centre.Config{
		Centre:    n.centre,
		Mirror:    n.mirror,
		Resolver:  n.modules.Resolver,
		Private:   n.privateModules,
		Journal:   &n.changedModules,
		Recorder:  n.rules.recorder,
		Access:    n.logins.Access,
		People:    n.logins.People,
		Issuers:   n.logins.Issuers.Delegations,
		Replica:   n.replica,
		Freshness: n.cluster.Freshness,
		Members:   &n.members,
		Link:      n.membership.Link,
		Requested: n.markRequested,
		HasOutage: n.hasOutage,
		DataDir:   n.config.DataDir,
		Log:       n.log,
	})

	n.parts.onRun(s.Run, s.KeepRoster)
	return s, s.Metrics().Register(n.metrics)
}

// admitsEdges reports whether a route on the client port accepts edge tokens. Routes refuse them by
// default, because an edge runs in a place that the centre does not control.
func (r Route) admitsEdges() bool {
	path := r.Path()
	for _, prefix := range []string{"MODULE/", "/sumdb/", "/cached-only/sumdb/", "/vulndb", "/v1/edge/"} {
		if strings.HasPrefix(path, prefix) {
			return true
		}
	}
	return path == "/index"
}
