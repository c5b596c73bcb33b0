package server

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/upstream"
	"modmirror/replicate/sites"
	"modmirror/sumdb/relay"
)

// edgeFeature connects an edge to its centre. It exists only on edges. With --keep-all, an edge has
// no size limit, and also copies all versions in the centre's feed (see follow.go).
//
//	edge.go          connecting to the centre, and using it as the upstream
//	edgecache.go     enforcing the cache size limit
//	edgefindings.go  applying what the centre knows about the stored modules
//	edgerights.go    deciding which private modules the edge may serve and store
//	edgeroutes.go    referring clients to the centre for routes that only it can serve
//	edgestatus.go    reporting problems and metrics
//	edgesumdb.go     keeping a copy of the centre's own checksum database
type edgeFeature struct {
	n      *ruleLayer
	centre string // the centre's URL, without a trailing slash
	link   *edge.Client
	rights *edgeRights
	sumDB  *relay.DB
	cache  *upkeep.EdgeCache // nil with --keep-all
}

// obeyedCentre is the centre from which an edge fetches its modules.
type obeyedCentre struct {
	upstream *upstream.List // an upstream list that contains only the centre
	token    *credential.File
}

// below returns an endpoint for a path on the centre. Its requests carry the edge's token.
func (c *obeyedCentre) below(path string) *upstream.Endpoint {
	return c.upstream.Entries()[0].Below(path)
}

// openCentre makes the centre the only upstream of n.
func (n *sourceLayer) openCentre() error {
	token, err := credential.Open(credential.Files{Token: n.config.Edge.TokenFile}, "", n.log)
	if err != nil {
		return config.Errorf("the token file %v", err)
	}
	if _, _, err := edge.ParseToken(token.Login().Secret()); err != nil {
		return config.Errorf("the token file %s: %v", token.Name(), err)
	}

	url, flag := n.config.Centre()
	bearer := func() string {
		// The error is ignored, because edge.Client already reports a malformed token.
		secret, _, _ := edge.ParseToken(token.Login().Secret())
		return secret
	}
	if n.upstream, n.sources, err = upstream.OpenCentre(url, bearer, n.modules, n.upstreamConfig()); err != nil {
		return config.Errorf("%s: %v", flag, err)
	}
	n.parts.onClose(n.sources.Close)

	// The centre serves public modules even to an edge whose token is revoked, so the edge has to
	// stop fetching by itself.
	n.sources.CheckPublic = func(string) error { return n.later.centreLink.Load().Revoked() }
	n.obeyed = &obeyedCentre{n.upstream, token}
	return nil
}

// openEdgeFeature sets up the connection to the centre. It returns nil if this node is not an edge.
func openEdgeFeature(n *ruleLayer) (_ *edgeFeature, err error) {
	if n.obeyed == nil {
		return nil, nil
	}
	o := &edgeFeature{n: n, centre: strings.TrimRight(n.upstream.String(), "/")}

	if o.link, err = openCentreLink(n, o.centre); err != nil {
		return nil, err
	}
	n.later.centreLink.Store(o.link)

	o.rights = &edgeRights{modules: n.modules, link: o.link, centre: o.centre}
	o.sumDB = o.openSumDB()
	if n.config.IsCache() {
		o.cache, err = o.openCache()
	}
	return o, err
}

func openCentreLink(n *ruleLayer, url string) (*edge.Client, error) {
	return edge.New(edge.Config{
		URL:           url,
		Token:         func() string { return n.obeyed.token.Login().Secret() },
		Dir:           filepath.Join(n.config.DataDir, "edge"),
		Transport:     n.env.upstream,
		RetryFor:      n.config.Limits.RetryFor,
		OfflineTokens: time.Duration(n.config.Edge.OfflineTokens),
		Adopt:         n.adopter.Adopt,
		Site:          newBriefedSite(n),
		CopiesAhead:   n.config.KeepsAll(),
		Ledger:        n.recorder.Own(),
		Counters:      func() (hits, misses int64) { return n.later.mirror.Load().Hits() },
		Version:       n.config.Build.Version,
		Log:           n.log,
	})
}

// configureMirror makes the mirror rely on the centre for private checksums and access rights, and
// applies the cache's size limit.
func (o *edgeFeature) configureMirror(c *mirror.Config) {
	c.OwnSumDB, c.Sums = o.sumDB, o.link.Sums
	c.Access, c.CentreRequiresLogin = edgeAccess{o.n.access, o.rights}, o.rights.requireLogin
	c.RefusalLink, c.Centre = o.refusalLink, centreFindings{o.link, o.n.adopter}

	if o.cache != nil {
		o.configureCache(c)
	}
}

// run does nothing, because [edgeFeature.start] has already launched the edge's background work
// before the node began serving.
func (o *edgeFeature) run(context.Context) error { return nil }

// firstAnswerWait is how long a restarting edge waits for current rules from its centre before it
// starts serving with the rules saved on disk.
const firstAnswerWait = 700 * time.Millisecond

// start launches the connection to the centre and the cache, and blocks until the edge has the
// centre's rules. Both keep running until the node is closed, so that even the last downloads are
// reported to the centre.
func (o *edgeFeature) start(ctx context.Context) error {
	n := o.n
	n.adopter.Obey(sites.Link{OpenFeed: o.link.OpenFeed, Changed: o.rights.adopt})
	n.parts.start(ctx, o.link.Run)
	n.parts.start(ctx, o.rights.watchRevocation)

	reported := ""
	for began := time.Now(); ; {
		st := o.link.Status()
		doneWaiting := st.Current || st.Error != "" || time.Since(began) > firstAnswerWait
		if o.rights.known() && doneWaiting {
			break
		}

		if !o.rights.known() && st.Error != reported {
			reported = st.Error
			n.port.Waiting("it serves nothing before it has the rules of its centre: %s", reported)
		}
		if !artifact.Sleep(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}

	n.parts.start(ctx, o.sumDB.Run)
	o.runCache(ctx)
	return nil
}

// edgeMarker is the file that marks the data directory of an edge.
const edgeMarker = "edge.txt"

// checkKindOfDir refuses to run a caching edge on a full mirror's data directory, because the edge
// would evict its zips. It also refuses the reverse, because an edge's catalog lists zips that are
// no longer on disk.
func checkKindOfDir(c config.Node) error {
	marker := filepath.Join(c.DataDir, edgeMarker)
	_, err := os.Stat(marker)
	switch marked := err == nil; {
	case !marked && !errors.Is(err, fs.ErrNotExist):
		return dataDirError(c.DataDir, err)
	case marked == c.IsCache():
		return nil
	case marked:
		return config.Errorf("--data-dir %s belongs to an edge: start it with modmirror edge and --cache-size, or choose another directory",
			c.DataDir)
	}

	for _, name := range []string{"node.json", "blobs"} {
		if _, err := os.Stat(filepath.Join(c.DataDir, name)); !errors.Is(err, fs.ErrNotExist) {
			return config.Errorf("--data-dir %s has the data of a mirror, whose zips an edge would delete: choose an empty directory, "+
				"or replace --cache-size by --keep-all", c.DataDir)
		}
	}

	const text = "This is the cache of a modmirror edge. While the edge is stopped, it can be deleted as a whole.\n"
	if err := disk.Replace(marker, []byte(text)); err != nil {
		return dataDirError(c.DataDir, err)
	}
	return nil
}
