package receive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/bundle"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
	"modmirror/sumdb"
)

// Server provides the handlers for importing bundles on the internal port. The module versions
// themselves are uploaded through package importer's routes. All fields are required.
type Server struct {
	Databases []*sumdb.DB
	Importer  *fetch.Importer
	Site      *sites.Site
	Raft      *cluster.RaftLog
}

// Size limits for request bodies, in bytes.
const (
	maxAuditBody = 8 << 10
	maxTilesBody = 8 << 20
	maxListBody  = 32 << 20
)

// state is the response body of [Server.State].
type state struct {
	Trees map[string]int64 `json:"trees"` // the size of the newest head, by checksum database
	Parts []bundle.Part    `json:"parts"`
}

// State returns the size of each checksum database's tree, and the bundle parts imported so far. It
// fails if the cluster has no quorum.
func (s *Server) State(r api.Request) (_ any, err error) {
	ctx := r.Context()
	st := state{Trees: map[string]int64{}}
	if err := s.Raft.Sync(ctx); err != nil {
		return nil, err
	}

	for _, db := range s.Databases {
		if st.Trees[db.Name()], err = db.Size(ctx); err != nil {
			return nil, err
		}
	}

	audit, err := s.Raft.Replica.Catalog.Audits(ctx)
	st.Parts = bundle.ImportedParts(audit)
	return st, err
}

// Record adds an audit entry for the import that the request body describes.
func (s *Server) Record(r api.Request) (any, error) {
	var a catalog.Audit
	if err := cluster.ReadJSON(r.Request, maxAuditBody, &a); err != nil {
		return nil, err
	}

	row := catalog.Audit{Time: time.Now(), Actor: a.Actor, Action: bundle.ActionImport, Reason: a.Reason}
	return []byte{}, s.Raft.Replica.Proposer.Audit(r.Context(), row)
}

func (s *Server) database(name string) (*sumdb.DB, error) {
	i := slices.IndexFunc(s.Databases, func(db *sumdb.DB) bool { return db.Name() == name })
	if i < 0 {
		return nil, fmt.Errorf("the mirror does not trust the checksum database %.200q; see --sumdb: %w",
			name, artifact.ErrPolicy)
	}
	return s.Databases[i], nil
}

// tileOffer is the request body of [Server.Tiles]. It carries a batch of tiles, keyed by path. The
// first batch for a database also includes the signed tree head.
type tileOffer struct {
	Database string            `json:"database"`
	Head     []byte            `json:"head,omitempty"`
	Tiles    map[string][]byte `json:"tiles"`
}

// tileAnswer is the response to a [tileOffer]. Gap is true if the mirror lacks tiles that it needs
// to prove the offered tree head consistent with its own.
type tileAnswer struct {
	Gap bool `json:"gap"`
}

// Tiles imports a checksum database's tree head and tiles. See [sumdb.DB.OfferTiles].
func (s *Server) Tiles(r api.Request) (any, error) {
	var offer tileOffer
	if err := cluster.ReadJSON(r.Request, maxTilesBody, &offer); err != nil {
		return nil, err
	}
	db, err := s.database(offer.Database)
	if err != nil {
		return nil, err
	}

	tiles := map[tlog.Tile][]byte{}
	for path, data := range offer.Tiles {
		t, err := sumdb.ParseTile(path)
		if err != nil {
			return nil, artifact.BadRequest("%.80q: %v", path, err)
		}
		tiles[t] = data
	}

	err = db.OfferTiles(r.Context(), offer.Head, tiles)
	switch {
	case errors.Is(err, sumdb.ErrGap):
		return tileAnswer{Gap: true}, nil
	case errors.Is(err, artifact.ErrUnavailable) && db.Frozen(r.Context()) != nil:
		// Retrying will not help while the database is frozen because of a fork, so return a
		// permanent error.
		reason := artifact.WithoutClass(err.Error(), artifact.ErrUnavailable)
		return nil, fmt.Errorf("%s: %w", reason, artifact.ErrVerification)
	}
	return tileAnswer{}, err
}

// Prove implements [importer.Prover]. It returns [artifact.ErrUnrecorded] if a required tile is
// missing.
func (s *Server) Prove(ctx context.Context, database string, mv module.Version, lookup []byte) (artifact.Record, error) {
	db, err := s.database(database)
	if err != nil {
		return artifact.Record{}, err
	}
	r, err := db.OfferRecord(ctx, mv, lookup)
	if errors.Is(err, sumdb.ErrGap) {
		err = artifact.ErrUnrecorded
	}
	return r, err
}

// listing holds a module's version list and its @latest response. Either may be nil.
type listing struct {
	Path   string    `json:"path"`
	List   []byte    `json:"list"`
	Latest []byte    `json:"latest"`
	At     time.Time `json:"at"`
}

// List imports a module's version list and @latest response. See [fetch.Importer.ImportListing].
func (s *Server) List(r api.Request) (any, error) {
	var l listing
	if err := cluster.ReadJSON(r.Request, maxListBody, &l); err != nil {
		return nil, err
	}
	return []byte{}, s.Importer.ImportListing(r.Context(), l.Path, l.List, l.Latest, l.At)
}

// ruleOffer is the request body of [Server.Rules]. It carries signed rules, and the
// operator-supplied key with which to verify them.
type ruleOffer struct {
	Key    string `json:"key"`
	Signed []byte `json:"signed"`
	Body   []byte `json:"body"`
}

type ruleAnswer struct {
	// Older is true if the offered rules were ignored because the mirror already has newer ones.
	Older bool `json:"older"`
}

// Rules verifies and applies the signed rules from a bundle. See [sites.Site.Adopt].
func (s *Server) Rules(r api.Request) (any, error) {
	if s.Site.CheckOwnPolicy() != nil {
		return nil, fmt.Errorf("this mirror takes its rules from its centre; export the bundle without --with-rules: %w",
			artifact.ErrPolicy)
	}

	var offer ruleOffer
	if err := cluster.ReadJSON(r.Request, 2*rules.MaxBody, &offer); err != nil {
		return nil, err
	}
	key, err := note.NewVerifier(offer.Key)
	if err != nil {
		return nil, artifact.BadRequest("key: %v", err)
	}

	err = s.Site.Adopt(r.Context(), offer.Signed, offer.Body, key)
	if errors.Is(err, sites.ErrOlder) {
		return ruleAnswer{Older: true}, nil
	}
	return ruleAnswer{}, err
}

// Feed imports the advisory feed in the request body, which the query parameter "digest"
// identifies. See [sites.Site.PutFeed].
func (s *Server) Feed(r api.Request) (any, error) {
	return []byte{}, s.Site.PutFeed(r.Context(), r.URL.Query().Get("digest"), r.Body)
}
