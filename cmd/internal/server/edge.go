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
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/upstream"
	"modmirror/replicate/sites"
	"modmirror/sumdb/relay"
)

// edgeFeature makes a node an edge: a cache that gets its modules and its rules from another
// mirror, called the centre. With --keep-all, an edge has no size limit, and also copies all
// versions in the centre's feed (see follow.go).
//
//	edge.go          connecting to the centre, and using it as the upstream
//	edgecache.go     enforcing the cache size limit
//	edgefindings.go  applying the centre's findings about the stored modules
//	edgelogin.go     forwarding modmirror login to the centre
//	edgerights.go    deciding which private modules the edge may serve and store
//	edgeroutes.go    referring clients to the centre for routes that only it can serve
//	edgestatus.go    reporting problems and metrics
//	edgesumdb.go     keeping a copy of the centre's own checksum database
type edgeFeature struct {
	n         *Node
	centreURL string // the centre's URL, without a trailing slash
	link      *edge.Client
	rights    *edgeRights
	sumDB     *relay.DB
	cache     *upkeep.EdgeCache // nil with --keep-all
}

// hasCentre reports whether the node is an edge. It works before Node.edge is set.
func (s *sourceParts) hasCentre() bool { return s.edgeToken != nil }

// centre returns an endpoint for a path on an edge's centre. Its requests carry the edge's token.
func (s *sourceParts) centre(path string) *upstream.Endpoint {
	return s.upstream.Entries()[0].Below(path)
}

// openCentre makes the centre the only upstream of n.
func (n *Node) openCentre() error {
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
	n.sources.upstream, n.sources.router, err = upstream.OpenCentre(url, bearer, n.privateModules, n.upstreamConfig())
	if err != nil {
		return config.Errorf("%s: %v", flag, err)
	}
	n.parts.onClose(n.sources.router.Close)

	// The centre serves public modules even to an edge whose token is revoked, so the edge has to
	// stop fetching by itself.
	n.sources.router.CheckPublic = func(string) error { return n.edge.link.Revoked() }
	n.sources.edgeToken = token
	return nil
}

// openEdgeFeature sets up the connection to the centre. It returns nil if this node is not an edge.
func openEdgeFeature(n *Node) (_ *edgeFeature, err error) {
	if !n.sources.hasCentre() {
		return nil, nil
	}
	o := &edgeFeature{n: n, centreURL: strings.TrimRight(n.sources.upstream.String(), "/")}

	if o.link, err = openCentreLink(n, o.centreURL); err != nil {
		return nil, err
	}

	o.rights = &edgeRights{modules: n.privateModules, link: o.link, centreURL: o.centreURL}
	o.sumDB = o.openSumDB()
	if n.config.IsCache() {
		o.cache, err = o.openCache()
	}
	return o, err
}

func openCentreLink(n *Node, url string) (*edge.Client, error) {
	return edge.New(edge.Config{
		URL:           url,
		Token:         func() string { return n.sources.edgeToken.Login().Secret() },
		Dir:           filepath.Join(n.config.DataDir, "edge"),
		Transport:     n.env.upstream,
		RetryFor:      n.config.Limits.RetryFor,
		OfflineTokens: time.Duration(n.config.Edge.OfflineTokens),
		Adopt:         n.rules.centreRules.Adopt,
		Site:          newEdgeSite(n),
		CopiesAhead:   n.config.KeepsAll(),
		Ledger:        n.rules.recorder.Own(),
		Counters:      n.traffic.Hits,
		Version:       n.config.Build.Version,
		Log:           n.log,
	})
}

// siteConfig makes an edge get private checksums from its centre, and keep within the cache's size
// limit. o may be nil.
func (o *edgeFeature) siteConfig() (c fetch.SiteConfig) {
	if o != nil {
		c.Sums = o.link.Sums
	}
	if o.hasCache() {
		c.EdgeCache = o.cache
		c.ForgetZip = o.n.rules.centreRules.ForgetZip
	}
	return c
}

// firstAnswerWait is how long a restarting edge waits for current rules from its centre before it
// starts serving with the rules saved on disk.
const firstAnswerWait = 700 * time.Millisecond

// start connects to the centre, blocks until the edge has the centre's rules, and then starts the
// cache. The connection and the cache keep running until the node is closed, so that even the last
// downloads are reported to the centre.
func (o *edgeFeature) start(ctx context.Context) error {
	n := o.n
	n.rules.centreRules.Obey(sites.Link{OpenFeed: o.link.OpenFeed, Changed: o.rights.adopt})
	n.parts.start(ctx, o.link.Run)
	n.parts.start(ctx, o.rights.watchRevocation)

	if err := o.awaitRules(ctx); err != nil {
		return err
	}

	n.parts.start(ctx, o.sumDB.Run)
	o.runCache(ctx)
	return nil
}

// awaitRules blocks until the edge has rules from its centre. Rules saved by an earlier run are
// enough if the centre fails, or does not answer within firstAnswerWait.
func (o *edgeFeature) awaitRules(ctx context.Context) error {
	began := time.Now()
	lastError := ""
	for {
		status := o.link.Status()
		doneWaiting := status.Current || status.Error != "" || time.Since(began) > firstAnswerWait
		if o.rights.hasRules() && doneWaiting {
			return nil
		}

		if !o.rights.hasRules() && status.Error != lastError {
			lastError = status.Error
			o.n.port.Waiting("it serves nothing until it has the rules of its primary mirror: %s", lastError)
		}
		if !task.Sleep(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// edgeMarker is the file that marks the data directory of an edge.
const edgeMarker = "edge.txt"

// checkKindOfDir refuses to run a caching edge on a full mirror's data directory, because the edge
// would evict its zips. It also refuses the reverse, because an edge's catalog lists zips that are
// no longer on disk. When a caching edge first uses a directory, checkKindOfDir creates the
// edgeMarker file in it.
func checkKindOfDir(c config.Node) error {
	marker := filepath.Join(c.DataDir, edgeMarker)
	_, err := os.Stat(marker)
	marked := err == nil
	switch {
	case !marked && !errors.Is(err, fs.ErrNotExist):
		return dataDirError(c.DataDir, err)
	case marked == c.IsCache():
		return nil
	case marked:
		return config.Errorf("--data-dir %s belongs to an edge: start it with modmirror edge and --cache-size, or choose another directory",
			c.DataDir)
	}

	// This is a caching edge on an unmarked directory. Mark it, unless a mirror has used it.
	for _, name := range []string{"node.json", "blobs"} {
		if _, err := os.Stat(filepath.Join(c.DataDir, name)); !errors.Is(err, fs.ErrNotExist) {
			return config.Errorf("--data-dir %s has the data of a mirror, whose zips an edge would delete: choose an empty directory, "+
				"or replace --cache-size with --keep-all", c.DataDir)
		}
	}

	const text = "This is the cache of a modmirror edge. While the edge is stopped, it can be deleted as a whole.\n"
	if err := disk.Replace(marker, []byte(text)); err != nil {
		return dataDirError(c.DataDir, err)
	}
	return nil
}
