// Package edge makes a node an edge: a cache that gets its modules and its rules from another
// mirror, called the centre. With --keep-all, an edge has no size limit, and also copies all
// versions in the centre's feed (see package follow). Package mirror/remote/edge has the protocol.
//
//	edge.go      connecting to the centre, and using it as the upstream
//	cache.go     enforcing the cache size limit
//	findings.go  applying the centre's findings about the stored modules
//	login.go     forwarding modmirror login to the centre
//	rights.go    deciding which private modules the edge may serve and store
//	routes.go    referring clients to the centre for routes that only it can serve
//	status.go    reporting problems and metrics
//	sumdb.go     keeping a copy of the centre's own checksum database
//
// An edge is both below and above the core, so it opens in three steps. [Open] provides the
// upstream. [Edge.Connect] takes the catalog and the store, and provides what the guard and the
// fetcher need. [Edge.Start] takes those, and begins to poll the centre.
//
// An edge responds as its centre would. docs/reference-limits.md lists the differences that an
// operator may act on. These need no action:
//
//   - The message of a refusal can show other dates and another revision number of the policy, and
//     suggest another allowed version. The same holds for a mirror that imports bundles with rules.
//   - The centre's nodes refresh advisory feeds separately. Behind a load balancer, a new advisory
//     can therefore appear and disappear at an edge until all nodes have it.
//   - With "refuse: fixable", if the cooldown of a fix ends while the link is down, clients may get
//     neither version. The vulnerable one gets 403, and the fix, unless it is stored, gets 503
//     until the link returns.
//   - With "refuse: fixable", if a fix is released while the link is down, the vulnerable version
//     stays available at the edge.
//   - After a cooldown is added, an edge can briefly still serve versions that are too new: about a
//     second for every 200 stored modules.
//   - While the link is down, a request for a private module gets 503 if its OIDC token grants none
//     of the edge's private modules, unless the centre has --require-login.
package edge

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/store"
	"modmirror/mirror/store/repack"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/upstream"
	"modmirror/replicate"
	"modmirror/replicate/sites"
	"modmirror/sumdb"
	"modmirror/sumdb/edgecopy"
)

// Config is what an edge needs before its node has a catalog.
type Config struct {
	Settings config.Node
	Private  *private.List   // the edge replaces its entries with those of the centre
	Upstream upstream.Config // its transport, log and metrics serve the whole edge
}

// Storage has the parts that keep an edge's data.
type Storage struct {
	Replica     *replicate.Node
	Store       *store.Store
	Space       *disk.Space
	Health      *disk.Health
	Rules       *sites.Site    // the centre's rules
	Ledger      *ledger.Ledger // nil if it is switched off
	Traffic     *mirror.Traffic
	Databases   []sumdb.Spec // the public checksum databases of this node
	RepackedDir string       // the subdirectory with the uncompressed copies of zips
}

// Modules has the parts that find, check and store modules.
type Modules struct {
	Guard    *guard.Guard
	Resolver *resolve.Resolver
	Fetcher  *fetch.Fetcher
	Repacked *repack.Cache
}

// Edge is a node's connection to its centre.
type Edge struct {
	// Open sets these. The caller must close Router.
	URL      string // the centre's, without a trailing slash
	Upstream *upstream.List
	Router   *upstream.Router
	config   Config
	log      *slog.Logger
	token    *credential.File

	// Connect sets these. The caller must close SumDB.
	Link    *edge.Client
	SumDB   *edgecopy.DB
	Cache   *upkeep.EdgeCache // nil with --keep-all
	storage Storage
	rights  *rights

	// Start sets these.
	modules Modules
	stop    context.CancelFunc
	running sync.WaitGroup
}

// Open reads the edge's token, and makes the centre its only upstream.
func Open(c Config) (*Edge, error) {
	e := &Edge{config: c, log: c.Upstream.Log}

	var err error
	if e.token, err = credential.Open(credential.Files{Token: c.Settings.Edge.TokenFile}, "", e.log); err != nil {
		return nil, config.Errorf("the token file %v", err)
	}
	if _, _, err := edge.ParseToken(e.token.Login().Secret()); err != nil {
		return nil, config.Errorf("the token file %s: %v", e.token.Name(), err)
	}

	url, flag := c.Settings.Centre()
	bearer := func() string {
		// The error is ignored, because edge.Client already reports a malformed token.
		secret, _, _ := edge.ParseToken(e.token.Login().Secret())
		return secret
	}
	if e.Upstream, e.Router, err = upstream.OpenCentre(url, bearer, c.Private, c.Upstream); err != nil {
		return nil, config.Errorf("%s: %v", flag, err)
	}
	e.URL = strings.TrimRight(e.Upstream.String(), "/")

	// The centre serves public modules even to an edge whose token is revoked, so the edge has to
	// stop fetching by itself.
	e.Router.CheckPublic = func(string) error { return e.Link.Revoked() }
	return e, nil
}

// Endpoint returns an endpoint for a path on the centre. Its requests carry the edge's token.
func (e *Edge) Endpoint(path string) *upstream.Endpoint { return e.Upstream.Entries()[0].Below(path) }

// Logins returns the settings with which an edge has its centre verify each credential. They work
// only after Connect, which needs the ledger, which in turn needs them to identify clients.
func (e *Edge) Logins() auth.Config {
	return auth.Config{Verifiers: []auth.Verifier{verifier{e}}, Changes: func() uint64 { return e.Link.Changes() }}
}

type verifier struct{ *Edge }

func (v verifier) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	return v.Link.Verify(ctx, credential)
}

// Refused reports the refusal of a client to the centre. It works only after Connect.
func (e *Edge) Refused(r ledger.Refusal) { e.Link.Refused(r) }

// Connect opens the link to the centre, the copy of its checksum database and the cache. It sends no
// request.
func (e *Edge) Connect(s Storage) (err error) {
	settings := &e.config.Settings
	e.storage = s

	e.Link, err = edge.New(edge.Config{
		URL:           e.URL,
		Token:         func() string { return e.token.Login().Secret() },
		Dir:           filepath.Join(settings.DataDir, "edge"),
		Transport:     e.config.Upstream.Transport,
		RetryFor:      settings.Limits.RetryFor,
		OfflineTokens: time.Duration(settings.Edge.OfflineTokens),
		Adopt:         s.Rules.Adopt,
		Site:          newLocalMirror(e),
		CopiesAhead:   settings.KeepsAll(),
		Ledger:        s.Ledger,
		Counters:      s.Traffic.Hits,
		Version:       settings.Build.Version,
		Log:           e.log,
	})
	if err != nil {
		return err
	}
	e.rights = &rights{modules: e.config.Private, link: e.Link, centreURL: e.URL}

	if settings.IsCache() {
		if e.Cache, err = e.openCache(); err != nil {
			return err
		}
	}
	e.SumDB = e.openSumDB()
	return nil
}

// firstAnswerWait is how long a restarting edge waits for current rules from its centre before it
// starts serving with the rules saved on disk.
const firstAnswerWait = 700 * time.Millisecond

// Start polls the centre, blocks until the edge has its rules, and then starts the cache. It calls
// waiting with each new reason for a delay. The caller must call Stop, also after an error. Until
// then the work continues although ctx is done, so that even the last downloads reach the centre.
func (e *Edge) Start(ctx context.Context, m Modules, waiting func(reason string)) error {
	e.modules = m
	e.storage.Rules.Obey(sites.Link{OpenFeed: e.Link.OpenFeed, Changed: e.rights.adopt})

	var workCtx context.Context
	workCtx, e.stop = context.WithCancel(context.WithoutCancel(ctx))
	run := func(work func(context.Context)) { e.running.Go(func() { work(workCtx) }) }
	run(e.Link.Run)
	run(e.rights.watchRevocation)

	if err := e.awaitRules(ctx, waiting); err != nil {
		return err
	}

	run(e.SumDB.Run)
	if e.Cache != nil {
		e.reserveForRepacked()
		run(e.Cache.Run)
		run(e.watchRights)
	}
	return nil
}

// Stop ends the work that Start has begun, and waits for it.
func (e *Edge) Stop() {
	e.stop()
	e.running.Wait()
}

// awaitRules blocks until the edge has rules from its centre. Rules saved by an earlier run are
// enough if the centre fails, or does not answer within firstAnswerWait.
func (e *Edge) awaitRules(ctx context.Context, waiting func(reason string)) error {
	began := time.Now()
	lastError := ""
	for {
		status := e.Link.Status()
		doneWaiting := status.Current || status.Error != "" || time.Since(began) > firstAnswerWait
		if e.rights.hasRules() && doneWaiting {
			return nil
		}

		if !e.rights.hasRules() && status.Error != lastError {
			lastError = status.Error
			waiting("it serves nothing until it has the rules of its primary mirror: " + lastError)
		}
		if !task.Sleep(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
}
