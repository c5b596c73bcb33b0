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
	"modmirror/mirror/auth"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/upstream"
	"modmirror/replicate/sites"
	"modmirror/sumdb/relay"
)

// obedience connects an edge to its centre. Other nodes have none. An edge with --keep-all has no
// size limit, and also reads the feed of the centre (follow.go).
//
//	edge.go          the source and the link
//	edgecache.go     the size limit
//	edgefindings.go  the centre's knowledge of the stored modules
//	edgerights.go    which private modules the node may serve and hold
//	edgeroutes.go    the routes that only the centre answers
//	edgestatus.go    problems and metrics
//	edgesumdb.go     the copy of the centre's own checksum database
type obedience struct {
	n      *Node
	centre string // its URL, without a final slash
	token  *credential.File
	link   *edge.Client // set by openLink
	room   *upkeep.Room // nil with --keep-all
	sumDB  *relay.DB    // set by openSumDB
	rights siteRights
}

// openCentre makes the centre the only upstream of n.
func openCentre(n *Node) (err error) {
	url, flag := n.config.Centre()
	o := &obedience{n: n}
	if o.token, err = credential.Open(credential.Files{Token: n.config.Edge.TokenFile}, "", n.log); err != nil {
		return config.Errorf("the token file %v", err)
	}
	if _, _, err := edge.ParseToken(o.wholeToken()); err != nil {
		return config.Errorf("the token file %s: %v", o.token.Name(), err)
	}
	bearer := func() string {
		secret, _, _ := edge.ParseToken(o.wholeToken()) // the link reports a malformed token
		return secret
	}
	if n.upstream, n.sources, err = upstream.OpenCentre(url, bearer, n.modules, n.upstreamConfig()); err != nil {
		return config.Errorf("%s: %v", flag, err)
	}
	n.closers.add(n.sources.Close)
	o.centre = strings.TrimRight(n.upstream.String(), "/")
	n.edge = o
	return nil
}

func (o *obedience) wholeToken() string { return o.token.Login().Secret() }

// below returns a path of the centre as a source whose requests carry the token.
func (o *obedience) below(path string) *upstream.Site { return o.n.upstream.Entries()[0].Below(path) }

// edgeMarker is the file that marks the data directory of an edge.
const edgeMarker = "edge.txt"

// checkKindOfDir keeps the data directory of a mirror from becoming that of an edge, which would
// delete its zips. It also refuses the reverse, because an edge's catalog names zips that it lacks.
func checkKindOfDir(c config.Node) error {
	marker := filepath.Join(c.DataDir, edgeMarker)
	_, err := os.Stat(marker)
	switch marked := err == nil; {
	case !marked && !errors.Is(err, fs.ErrNotExist):
		return dataDirError(c.DataDir, err)
	case marked == c.IsCache():
		return nil
	case marked:
		return config.Errorf("--data-dir %s belongs to an edge: start it with modmirror edge and --cache-size, or choose another directory", c.DataDir)
	}
	for _, name := range []string{"node.json", "blobs"} {
		if _, err := os.Stat(filepath.Join(c.DataDir, name)); !errors.Is(err, fs.ErrNotExist) {
			return config.Errorf("--data-dir %s has the data of a mirror, whose zips an edge would delete: choose an empty directory, "+
				"or replace --cache-size by --keep-all", c.DataDir)
		}
	}
	if err := disk.Replace(marker, []byte("This is the cache of a modmirror edge. While the edge is stopped, it can be deleted as a whole.\n")); err != nil {
		return dataDirError(c.DataDir, err)
	}
	return nil
}

// Verify implements [auth.Verifier].
func (o *obedience) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	return o.link.Verify(ctx, credential)
}

// refused passes a refusal on to the centre. o may be nil.
func (o *obedience) refused(r ledger.Refusal) {
	if o != nil {
		o.link.Refused(r)
	}
}

// accessConfig makes the centre decide about all credentials. The link opens later.
func (o *obedience) accessConfig() auth.Config {
	return auth.Config{Verifiers: []auth.Verifier{o}, Changes: func() uint64 { return o.link.Changes() }}
}

// openLink opens the link. The ledger must be open.
func (o *obedience) openLink() (err error) {
	n := o.n
	o.link, err = edge.New(edge.Config{
		URL:           o.centre,
		Token:         o.wholeToken,
		Dir:           filepath.Join(n.config.DataDir, "edge"),
		Transport:     n.env.upstream,
		RetryFor:      n.config.Limits.RetryFor,
		OfflineTokens: time.Duration(n.config.Edge.OfflineTokens),
		Adopt:         n.adopter.Adopt,
		Site:          newBriefedSite(n),
		CopiesAhead:   n.config.KeepsAll(),
		Ledger:        n.ledger.Own(),
		Counters:      func() (hits, misses int64) { return n.mirror.Hits() },
		Version:       n.config.Build.Version,
		Log:           n.log,
	})
	if err != nil {
		return err
	}
	n.sources.CheckPublic = func(string) error { return o.link.Revoked() } // the centre would serve any client
	o.rights.init(n.modules, o.link.Revoked, o.centre)
	return nil
}

// configureMirror opens the link and the cache, and connects them to the mirror.
func (o *obedience) configureMirror(c *mirror.Config) error {
	if o == nil {
		return nil
	}
	if err := o.openLink(); err != nil {
		return err
	}
	if err := o.openSumDB(); err != nil {
		return err
	}
	n := o.n
	c.OwnSumDB = o.sumDB
	c.Sums, c.Access, c.CentreRequiresLogin = o.link.Sums, siteAccess{n.access, &o.rights}, o.rights.requireLogin
	c.RefusalLink, c.Centre = o.refusalLink, centreFindings{o}
	if !n.config.IsCache() {
		return nil
	}
	return o.openCache(c)
}

// firstAnswerWait is how long a node with stored rules waits for newer ones before it serves.
const firstAnswerWait = 700 * time.Millisecond

// start starts the link and the cache, and blocks until the node has rules. Both run until the node
// is closed, so that the ledger rows of the last requests are sent.
func (o *obedience) start(ctx context.Context) error {
	if o == nil {
		return nil
	}
	n := o.n
	n.adopter.Obey(sites.Link{OpenFeed: o.link.OpenFeed, Changed: o.rights.adopt})
	n.closers.background(ctx, o.link.Run)
	n.closers.background(ctx, o.rights.watchRevocation)
	said := ""
	for began := time.Now(); ; {
		st := o.link.Status()
		if o.rights.known() && (st.Current || st.Error != "" || time.Since(began) > firstAnswerWait) {
			break
		}
		if !o.rights.known() && st.Error != said {
			said = st.Error
			n.port.Waiting("it serves nothing before it has the rules of its centre: %s", said)
		}
		if !artifact.Sleep(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
	n.closers.background(ctx, o.sumDB.Run)
	o.runCache(ctx)
	return nil
}
