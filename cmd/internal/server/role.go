package server

import (
	"context"
	"net/http"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/feature/edge"
	"modmirror/mirror"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/records"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/repack"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/upstream"
	"modmirror/sumdb"
)

// role has everything in which an edge differs from a member of a primary mirror. [Node.openRole]
// chooses one of the two, and the rest of the wiring reads its fields. This file has the member,
// and edge.go the edge. What an edge does with each route is a column of the route table.
type role struct {
	// isPrimary is true if the node's cluster has the last word on its modules. It then has its own
	// private entries, may commit after it has responded, and reports exposures and failing checksum
	// databases.
	isPrimary bool
	// addSumDBSources sets the hosts from which a public checksum database is read.
	addSumDBSources func(*sumdb.Config, sumdb.Spec) error
	// logins returns how credentials are verified, given how this node would verify them itself.
	logins        func(local auth.Config) auth.Config
	malwareSource *upstream.List       // is asked which versions it has blocked; may be nil
	reportRefusal func(ledger.Refusal) // tells the centre; nil if there is none

	// openParts returns the rest, which needs the store and the rules.
	openParts func() (roleParts, error)
	roleParts
}

// roleParts is what the parts behind the GOPROXY protocol get from the role.
type roleParts struct {
	// The rules.
	access        guard.Access
	findings      guard.Centre
	requiresLogin func() bool // in addition to --require-login
	refusalLink   func(*http.Request, module.Version) string
	// sourceAppliesRules is true if the upstream has applied the rules to its responses.
	sourceAppliesRules bool

	// The sources.
	takesUploads func(path string) bool // nil if every module has an upstream
	extraWait    time.Duration          // for a slow upstream
	privateSums  gate.Sums              // nil if the node computes them
	noZipProbe   bool
	sumDB        mirror.OwnSumDB // the private checksum database that the node serves
	// sourceHealth completes this node's own view of a source.
	sourceHealth   func(match string, own retry.Health) retry.Health
	upstreamStates func() []sourceState
	followed       *upstream.Endpoint // the mirror whose feed the node copies, or nil
	records        *records.Checker   // compares private versions with another mirror's; may be nil

	// The disk.
	checkSpace func(need int64) error
	requested  func(module.Version) // notes the use of a zip, for its eviction
	trashKeep  time.Duration
	repacked   repack.Settings
	// These let a cache evict zips at any time, and get them from the upstream again. See
	// gate.Config and fetch.Config.
	limitDownloads func(gate.Upstream) gate.Upstream // may be nil
	pinZip         func(module.Version) (unpin func())
	noOtherCopies  bool
	// origin names the place that has the zips which this disk need not hold, and placement says
	// which those are. Both are zero if the disk holds all.
	origin    string
	placement func(context.Context) (upkeep.Placement, error)

	// The life of the node.
	start         func(context.Context) error // returns when the node may serve clients
	routes        func(table []Route) []Route
	checkWritable func() error
	features      []feature
	metrics       *metric.Set
}

// openRole decides whether the node is an edge or a member, and opens its upstream.
func (n *Node) openRole(ctx context.Context) (err error) {
	if centre, _ := n.config.Centre(); centre != "" {
		n.role, err = edgeRole(n)
	} else {
		n.role, err = memberRole(ctx, n)
	}
	return err
}

func memberRole(ctx context.Context, n *Node) (role, error) {
	if err := n.openUpstream(ctx); err != nil {
		return role{}, err
	}

	return role{
		isPrimary:       true,
		addSumDBSources: n.addSources,
		logins:          func(local auth.Config) auth.Config { return local },
		malwareSource:   n.sources.upstream,
		openParts: func() (roleParts, error) {
			p := memberParts(n)
			return p, openFollowed(n, &p)
		},
	}, nil
}

// memberParts returns the parts of a member. An edge replaces most of them.
func memberParts(n *Node) roleParts {
	p := roleParts{
		access:        n.logins.Access,
		findings:      n.rules.centreRules.Bundled(n.rules.enforcer.IsText),
		requiresLogin: func() bool { return false },
		refusalLink:   refusalLink,

		takesUploads:   n.privateModules.IsFromUploads,
		sumDB:          n.ownSumDB.DB,
		sourceHealth:   n.cluster.Owners.SourceHealth,
		upstreamStates: n.upstreamStates,

		checkSpace: n.disk.Err,
		requested:  n.markRequested,
		trashKeep:  n.config.Garbage.TrashKeep,
		repacked:   repackSettings(n),

		start:         func(context.Context) error { return nil },
		routes:        func(table []Route) []Route { return table },
		checkWritable: func() error { return nil },
		metrics:       edge.Metrics(nil),
	}

	if n.backup.HasCache() {
		p.origin, p.placement = n.backup.String(), n.backup.Placement
	}
	return p
}
