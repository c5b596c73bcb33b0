package server

import (
	"cmp"
	"context"
	"math"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/edge"
	"modmirror/mirror"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/upkeep"
	"modmirror/sumdb"
)

// edgeRole makes the centre the only source of n.
func edgeRole(n *Node) (role, error) {
	e, err := edge.Open(edge.Config{Settings: n.config, Private: n.privateModules, Upstream: n.upstreamConfig()})
	if err != nil {
		return role{}, err
	}
	n.sources.upstream, n.sources.router = e.Upstream, e.Router
	n.parts.onClose(e.Router.Close)

	// There is no malwareSource, because the centre's rules include its malware blocks.
	return role{
		addSumDBSources: func(c *sumdb.Config, spec sumdb.Spec) error {
			c.Direct = e.Endpoint("/sumdb/" + spec.Name)
			return nil
		},
		logins:        func(auth.Config) auth.Config { return e.Logins() },
		reportRefusal: e.Refused,
		openParts:     func() (roleParts, error) { return openEdgeParts(n, e) },
	}, nil
}

// edgeRecordsEvery is how often an edge looks at the cluster id of its centre.
const edgeRecordsEvery = time.Second

func openEdgeParts(n *Node, e *edge.Edge) (p roleParts, _ error) {
	err := e.Connect(edge.Storage{
		Replica:     n.replica,
		Store:       n.storage.store,
		Space:       n.disk,
		Health:      n.health,
		Rules:       n.rules.centreRules,
		Ledger:      n.rules.recorder.Own(),
		Traffic:     n.traffic,
		Databases:   n.sources.specs,
		RepackedDir: repackedDir,
	})
	if err != nil {
		return p, err
	}
	n.parts.add(part{close: e.SumDB.Close})

	p = memberParts(n)
	p.access, p.findings = e.Access(n.logins.Access), e.Findings()
	p.sourceAppliesRules = true
	p.requiresLogin, p.refusalLink = e.RequiresLogin, e.RefusalLink

	p.takesUploads = nil         // uploaded modules come from the centre like any others
	p.extraWait = n.retry.Window // the centre may be waiting for its quorum
	p.privateSums, p.sumDB = e.Link.Sums, e.SumDB
	p.noZipProbe = true // the centre answers the lookups of records too
	p.sourceHealth = func(match string, own retry.Health) retry.Health { return own.And(e.Link.SourceHealth(match)) }
	p.upstreamStates = func() []sourceState {
		state, contact := e.Source()
		return []sourceState{{SourceState: state, checked: contact}}
	}
	p.records = openRecords(n, e.Primary(), edgeRecordsEvery, e.MayStorePrivate)

	if e.Cache != nil {
		useEdgeCache(n, e, &p)
	} else {
		p.followed = e.Endpoint("")
	}

	p.start = func(ctx context.Context) error { return startEdge(ctx, n, e) }
	p.routes = func(table []Route) []Route { return edgeRoutes(e, table) }
	p.checkWritable, p.features, p.metrics = e.CheckWritable, []feature{e}, edge.Metrics(e)
	return p, nil
}

// useEdgeCache keeps the disk within --cache-size.
func useEdgeCache(n *Node, e *edge.Edge, p *roleParts) {
	p.limitDownloads, p.pinZip = e.Cache.Upstream, e.Cache.Pin
	p.noOtherCopies = true
	p.checkSpace = func(need int64) error { return cmp.Or(e.Cache.Err(), n.disk.Err(need)) }
	p.requested = e.Cache.Requested
	p.trashKeep = 0

	p.repacked.Limit = e.RepackedLimit()
	p.repacked.Writable = func() error { return cmp.Or(n.checkWritable(), e.Cache.SetAside(e.RepackedLimit())) }

	// The centre has every zip, so missing zips are not restored in the background.
	p.origin = e.URL
	p.placement = func(context.Context) (upkeep.Placement, error) {
		return upkeep.Placement{Elsewhere: math.MaxInt64}, nil
	}
}

func startEdge(ctx context.Context, n *Node, e *edge.Edge) error {
	m := &n.modules
	modules := edge.Modules{Guard: m.Guard, Resolver: m.Resolver, Fetcher: m.Fetcher, Repacked: m.repacked}

	n.parts.onClose(e.Stop)
	return e.Start(ctx, modules, func(reason string) { n.port.Waiting("%s", reason) })
}

// edgeRoutes applies the [edgeRule] of each route.
func edgeRoutes(e *edge.Edge, table []Route) (adapted []Route) {
	keepsAll := e.Cache == nil
	for _, route := range table {
		replace := func(ports Ports, needs api.Permission, h handler) {
			adapted = append(adapted, Route{route.Pattern, ports, needs, route.onEdge, h})
		}

		switch rule := route.onEdge; {
		case rule == atEdge, keepsAll && (rule == atFullEdge || rule == edgeHome):
			adapted = append(adapted, route)
		case rule == viaEdge:
			replace(ClientPort, anyone, stream(e.ForwardLogin))
		case rule == noEdgeUploads:
			replace(ClientPort, anyone, stream(e.RefuseUpload))
		case rule == edgeHome:
			replace(ClientPort, anyClient, get(mirror.Options{AfterStop: true}, e.ServeHome))
		default:
			if route.Ports&ClientPort != 0 {
				replace(ClientPort, anyone, stream(e.ReferToCentre))
			}
			if route.Ports&InternalPort != 0 {
				replace(InternalPort, api.ClusterToken, stream(e.RefuseCommand))
			}
		}
	}
	return adapted
}
