package server

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/bundle/export"
	"modmirror/cmd/internal/bundle/receive"
	"modmirror/cmd/internal/importer"
	"modmirror/cmd/internal/server/debug"
	"modmirror/mirror"
	"modmirror/mirror/fetch"
	"modmirror/mirror/warm"
	"modmirror/mirror/web"
	"modmirror/mirror/web/manual"
	"modmirror/mirror/web/pages"
)

// Timeouts for the routes that manage the cluster's rules. Both are shorter than the CLI's
// one-minute timeout.
const (
	shortTimeout = 30 * time.Second
	longTimeout  = 50 * time.Second
)

// routes returns the route table: every route of the client port, and every operator route of the
// internal port. Packages peer and cluster add the routes that only nodes use.
//
// A new route of the client port also needs rows in cmd/e2e/guard_test.go. A new route of the
// internal port needs a line in replicate/FORMATS.md. Tests check both.
func (n *Node) routes(versions *fetch.Importer, hook http.Handler) []Route {
	m := n.mirror
	modules := rawHandler(web.RedirectToDocs(m))
	sumDB := rawHandler(m.SumDB(n.sumDBs))
	uncompressed := rawHandler(m.Uncompressed(sumDB.raw))
	metrics := promhttp.HandlerFor(n.metrics, promhttp.HandlerOpts{})
	warmer := &warm.Handler{Get: m.Get, May: n.access.May, Refused: n.ledger.Refused, SendError: m.SendError}

	exports := &export.Server{
		Mirror:  m,
		SumDBs:  n.sumDBs,
		Catalog: n.replica.Catalog,
		Centre:  n.centre,
		Private: n.privateModules,
		Raft:    n.cluster.Raft,
	}
	bundles := &receive.Server{Databases: n.databases, Importer: versions, Site: n.centreRules, Raft: n.cluster.Raft}
	imports := importer.NewServer(versions, bundles.Prove)

	operator := operator{n}
	waivers := api.Waivers{Policies: n.policy, Mirror: m}
	rules := api.Rules{
		Raft:    n.cluster.Raft,
		Catalog: storedOrigins{n.replica.Catalog, n.privateModules},
		People:  n.personalTokens,
		Expiry:  n.expiry,
		Private: n.privateModules,
		Site:    n.centreRules,
		Centre:  n.centre,
	}
	if n.backup.writes() {
		rules.Bucket = n.backup.maintainer
	}
	debugParts := debug.Node{
		Status:   n.reporter.status,
		Cluster:  n.cluster.Observer,
		Metrics:  n.metrics,
		Settings: &n.currentConfig,
		Private:  n.privateModules,
	}

	// Routes with these options stay available after the node has stopped serving modules.
	alwaysOn := mirror.Options{AfterStop: true}
	modulePages := page(mirror.Options{AfterStop: true, NamesModule: true},
		pages.NewOverview(pages.OverviewConfig{Site: n.site, Modules: n.stored, Copies: pageSource{n}.copies}))
	accounts := n.openAccounts()
	codePages := page(mirror.Options{NamesModule: true}, pages.NewCode(n.site, n.stored))
	searchPages := n.openSearch()
	console := n.console()
	refused := page(mirror.Options{NamesModule: true}, console.Refused())

	return []Route{
		// The GOPROXY protocol.
		{"MODULE/@v/list", ClientPort, anyClient, modules},
		{"MODULE/@latest", ClientPort, anyClient, modules},
		{"MODULE/@v/QUERY.info", ClientPort, anyClient, modules},
		{"MODULE/@v/VERSION.info", ClientPort, anyClient, modules},
		{"MODULE/@v/VERSION.mod", ClientPort, anyClient, modules},
		{"MODULE/@v/VERSION.zip", ClientPort, anyClient, modules},
		{"/sumdb/", ClientPort, anyClient, sumDB},
		{"/cached-only/sumdb/", ClientPort, anyClient, sumDB},
		{"/uncompressed", ClientPort, anyClient, uncompressed},
		{"/uncompressed/", ClientPort, anyClient, uncompressed},

		// Other machine-readable endpoints.
		{"/index", ClientPort, anyClient, rawHandler(m.Feed(feedCatalog{n.replica.Catalog, n}))},
		{"/dl/", ClientPort, anyClient, rawHandler(m.Downloads())},
		{"/prove/", ClientPort, anyClient, rawHandler(m.Proofs(n.prove))},
		{"/vulndb", ClientPort, anyone, get(mirror.Options{}, n.serveVulnDB)},
		{"/vulndb/", ClientPort, anyone, get(mirror.Options{}, n.serveVulnDB)},
		{"/v1/who", ClientPort, loggedIn, get(mirror.Options{}, n.ledger.Serve)},
		{"/v1/affected", ClientPort, loggedIn, get(mirror.Options{}, n.ledger.Serve)},
		{"POST /warm", ClientPort, loggedIn, rawHandler(warmer)},
		{"POST /webhook", ClientPort, anyone, rawHandler(hook)}, // authenticated by the event's signature

		// Routes that edges call. The handler accepts only edge tokens.
		{"POST /v1/edge/poll", ClientPort, loggedIn, rawHandler(n.edges)},
		{"POST /v1/edge/readers", ClientPort, loggedIn, rawHandler(n.edges)},
		{"POST /v1/edge/sums", ClientPort, loggedIn, rawHandler(n.edges)},
		{"POST /v1/edge/modules", ClientPort, loggedIn, rawHandler(n.edges)},
		{"POST /v1/edge/feed", ClientPort, loggedIn, rawHandler(n.edges)},
		{"POST /v1/edge/ledger", ClientPort, loggedIn, rawHandler(n.edges)},
		{"GET /v1/edges", InternalPort, clusterToken, operatorAPI(operator.sightings)},

		// Monitoring.
		{"/healthz", ClientPort, anyone, get(alwaysOn, serveHealth)},
		{"/readyz", ClientPort, anyone, rawHandler(m.Readiness(n.ready))},
		{"/metrics", ClientPort, anyone, page(alwaysOn, metrics)},
		{"/status", ClientPort, anyClient, get(alwaysOn, operator.serveStatus)},

		// Web pages.
		{"/", ClientPort, anyClient, page(alwaysOn, n.pages)},
		{"/assets/", ClientPort, anyone, page(alwaysOn, n.pages)},
		{"/search", ClientPort, anyClient, page(alwaysOn, searchPages)},
		{"/robots.txt", ClientPort, anyone, page(alwaysOn, n.pages)},
		{"/health", ClientPort, anyClient, page(alwaysOn, n.pages)},
		{"/manual", ClientPort, anyone, page(alwaysOn, manual.Handler(n.site))},
		{"/manual/", ClientPort, anyone, page(alwaysOn, manual.Handler(n.site))},
		{"/modules/", ClientPort, anyClient, modulePages},
		{"POST /modules/", ClientPort, anyClient, modulePages},
		{"/pkg/", ClientPort, anyClient, codePages},
		{"/src/", ClientPort, anyClient, codePages},
		{"/raw/", ClientPort, anyClient, codePages},
		{"/diff/", ClientPort, anyClient, page(mirror.Options{NamesModule: true}, pages.NewChanges(n.site, n.stored))},
		{"POST /diff/", ClientPort, anyClient, page(mirror.Options{NamesModule: true}, pages.NewChanges(n.site, n.stored))},
		{"/dependents/", ClientPort, anyClient, page(mirror.Options{NamesModule: true}, searchPages)},
		{"/events", ClientPort, anyClient, page(mirror.Options{AfterStop: true, Stream: true}, n.pages)},
		{"/who", ClientPort, loggedIn, page(alwaysOn, n.pages)},

		// Browser sign-in and modmirror login.
		{"/signin", ClientPort, anyone, page(alwaysOn, accounts)},
		{"POST /signin", ClientPort, anyone, page(alwaysOn, accounts)},
		{"/signin/callback", ClientPort, anyone, page(alwaysOn, accounts)},
		{"POST /signout", ClientPort, anyone, page(alwaysOn, accounts)},
		{"/account", ClientPort, loggedIn, page(alwaysOn, accounts)},
		{"POST /account", ClientPort, loggedIn, page(alwaysOn, accounts)},
		{"/device", ClientPort, loggedIn, page(alwaysOn, accounts)},
		{"POST /device", ClientPort, loggedIn, page(alwaysOn, accounts)},
		{"POST /v1/device", ClientPort, anyone, page(alwaysOn, accounts)},
		{"POST /v1/device/poll", ClientPort, anyone, page(alwaysOn, accounts)},
		{"/v1/setup", ClientPort, anyone, get(alwaysOn, accounts.serveSetup)},
		{"/v1/program/", ClientPort, anyone, get(alwaysOn, accounts.ServeProgram)},
		{"POST /v1/signin", InternalPort, clusterToken, operatorAPI(accounts.answerPeer)},

		// Administration in the browser, refusals and waivers.
		{"/admin", ClientPort, adminToken, page(alwaysOn, console.Admin())},
		{"/admin/", ClientPort, adminToken, page(alwaysOn, console.Admin())},
		{"POST /admin/", ClientPort, adminToken, page(alwaysOn, console.Admin())},
		{"/refused/", ClientPort, anyClient, refused},
		{"POST /refused/", ClientPort, anyClient, refused}, // a request for a waiver needs a login
		{"GET /v1/waivers", bothPorts, loggedIn, n.rulesAPI(waivers.List, shortTimeout)},
		{"POST /v1/waivers", bothPorts, loggedIn, n.rulesAPI(waivers.Ask, shortTimeout)},
		{"POST /v1/waivers/approve", bothPorts, adminToken, n.rulesAPI(waivers.Approve, longTimeout)},
		{"POST /v1/waivers/decline", bothPorts, adminToken, n.rulesAPI(waivers.Decline, shortTimeout)},
		{"GET /v1/policy/history", bothPorts, adminToken, n.rulesAPI(n.policy.History, shortTimeout)},

		// The caller's own tokens.
		{"GET /v1/me", ClientPort, loggedIn, operatorAPI(rules.Me)},
		{"GET /v1/me/tokens", ClientPort, loggedIn, operatorAPI(rules.OwnTokens)},
		{"POST /v1/me/tokens/revoke", ClientPort, loggedIn, n.rulesAPI(rules.RevokeOwn, shortTimeout)},

		// Routes that manage the cluster's rules.
		{"GET /v1/tokens", bothPorts, adminToken, n.rulesAPI(rules.Tokens, shortTimeout)},
		{"POST /v1/tokens", bothPorts, adminToken, n.rulesAPI(rules.AddToken, shortTimeout)},
		{"POST /v1/tokens/rotate", bothPorts, adminToken, n.rulesAPI(rules.RotateToken, shortTimeout)},
		{"POST /v1/tokens/revoke", bothPorts, adminToken, n.rulesAPI(rules.RevokeToken, shortTimeout)},
		{"GET /v1/removals", bothPorts, adminToken, n.rulesAPI(rules.Removals, shortTimeout)},
		{"POST /v1/removals", bothPorts, adminToken, n.rulesAPI(rules.Remove, shortTimeout)},
		{"GET /v1/policy", bothPorts, adminToken, n.rulesAPI(n.policy.Show, longTimeout)},
		{"POST /v1/policy", bothPorts, adminToken, n.rulesAPI(n.policy.Apply, longTimeout)},
		{"GET /v1/blocks", bothPorts, adminToken, n.rulesAPI(n.blocks.List, longTimeout)},
		{"POST /v1/blocks", bothPorts, adminToken, n.rulesAPI(n.blocks.Change, longTimeout)},
		{"GET /v1/shadowed", bothPorts, adminToken, n.rulesAPI(n.blocks.ListShadowed, longTimeout)},
		{"POST /v1/shadowed", bothPorts, adminToken, n.rulesAPI(n.blocks.Decide, longTimeout)},
		{"POST /v1/signing-key", bothPorts, adminToken, n.rulesAPI(api.SigningKeyHandler(n.centre), shortTimeout)},

		// Status and maintenance of this node. These routes work even if it cannot reach the rest
		// of the cluster.
		{"GET /v1/cluster", bothPorts, adminToken, operatorAPI(operator.cluster)},
		{"GET /v1/audit", bothPorts, adminToken, operatorAPI(operator.audit)},
		{"GET /v1/scrub", bothPorts, adminToken, operatorAPI(operator.scrubReport)},
		{"POST /v1/scrub", bothPorts, adminToken, operatorAPI(operator.scrub)},
		{"POST /v1/gc", bothPorts, adminToken, operatorAPI(operator.collectGarbage)},

		// Other operator commands. They are restricted to the internal port, and some can damage
		// the cluster or copy its data.
		{"POST /v1/members", InternalPort, clusterToken, operatorAPI(operator.changeMembers)},
		{"POST /v1/ack-fork", InternalPort, clusterToken, operatorAPI(operator.ackFork)},
		{"POST /v1/retire", InternalPort, clusterToken, operatorAPI(operator.retire)},
		{"POST /v1/unbind", InternalPort, clusterToken, operatorAPI(operator.unbind)},
		{"POST /v1/take-over", InternalPort, clusterToken, operatorAPI(operator.takeOver)},
		{"GET /v1/node/status", InternalPort, clusterToken, operatorAPI(operator.status)},
		{"GET /v1/node/prove/{version...}", InternalPort, clusterToken, operatorAPI(operator.prove)},
		{"POST /v1/node/reload", InternalPort, clusterToken, operatorAPI(n.reloader.serve)},
		{"GET /v1/current", InternalPort, clusterToken, operatorAPI(operator.awaitCurrent)},
		{"GET /v1/debug/{part}", InternalPort, clusterToken, operatorAPI(debugParts.Answer)},
		{"GET /v1/catalog", InternalPort, clusterToken, rawHandler(operator.catalogHandler())},
		{"GET /v1/import", InternalPort, clusterToken, operatorAPI(imports.State)},
		{"POST /v1/import/prepare", InternalPort, clusterToken, operatorAPI(imports.Prepare)},
		{"POST /v1/import", InternalPort, clusterToken, operatorAPI(imports.Import)},
		{"POST /v1/import/states", InternalPort, clusterToken, operatorAPI(imports.States)},
		{"POST /v1/import/batch", InternalPort, clusterToken, operatorAPI(imports.ImportBatch)},
		{"GET /v1/import/bundles", InternalPort, clusterToken, operatorAPI(bundles.State)},
		{"POST /v1/import/bundles", InternalPort, clusterToken, operatorAPI(bundles.Record)},
		{"POST /v1/import/tiles", InternalPort, clusterToken, operatorAPI(bundles.Tiles)},
		{"POST /v1/import/list", InternalPort, clusterToken, operatorAPI(bundles.List)},
		{"POST /v1/import/rules", InternalPort, clusterToken, operatorAPI(bundles.Rules)},
		{"POST /v1/import/feed", InternalPort, clusterToken, operatorAPI(bundles.Feed)},
		{"GET /v1/export", InternalPort, clusterToken, operatorAPI(exports.State)},
		{"POST /v1/export", InternalPort, clusterToken, operatorAPI(exports.Record)},
		{"GET /v1/export/changes", InternalPort, clusterToken, operatorAPI(exports.Changes)},
		{"GET /v1/export/file", InternalPort, clusterToken, rawHandler(http.HandlerFunc(exports.File))},
		{"POST /v1/export/versions", InternalPort, clusterToken, rawHandler(http.HandlerFunc(exports.Describe))},
		{"POST /v1/export/zips", InternalPort, clusterToken, rawHandler(http.HandlerFunc(exports.Zips))},
		{"POST /v1/export/sign", InternalPort, clusterToken, operatorAPI(exports.Sign)},
		{"GET /v1/export/rules", InternalPort, clusterToken, operatorAPI(exports.Rules)},
		{"GET /v1/export/feed", InternalPort, clusterToken, rawHandler(http.HandlerFunc(exports.Feed))},
		{"GET /v1/who", InternalPort, clusterToken, operatorAPI(n.ledger.Query)},
		{"GET /v1/affected", InternalPort, clusterToken, operatorAPI(n.ledger.Query)},
		{"POST /v1/ledger", InternalPort, clusterToken, operatorAPI(n.ledger.AnswerPeer)},
		{"GET /v1/advisories", InternalPort, clusterToken, rawHandler(http.HandlerFunc(n.ledger.SendFeed))},
	}
}
