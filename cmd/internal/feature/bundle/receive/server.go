package receive

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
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
	Confirm   func(context.Context) []cluster.Unconfirmed
}

// State returns the size of each checksum database's tree, and the bundle parts imported so far. It
// fails if the cluster has no quorum.
func (s *Server) State(r api.Request, _ api.None) (_ bundle.ImportState, err error) {
	ctx := r.Context()
	st := bundle.ImportState{Trees: map[string]int64{}}
	if err := s.Raft.Sync(ctx); err != nil {
		return bundle.ImportState{}, err
	}

	for _, db := range s.Databases {
		if st.Trees[db.Name()], err = db.Size(ctx); err != nil {
			return bundle.ImportState{}, err
		}
		if db.LacksSecondSignature(ctx) {
			st.LackSecondSignature = append(st.LackSecondSignature, db.Name())
		}
	}

	facts, err := s.Raft.Replica.Catalog.Facts(ctx, catalog.ActionImport)
	st.Parts = bundle.ImportedParts(facts)
	return st, err
}

// Record adds an audit entry for the import that the request body describes.
func (s *Server) Record(r api.Request, a bundle.Record) (api.None, error) {
	row := catalog.Audit{Actor: a.Actor, Action: catalog.ActionImport, Reason: a.Reason}
	return api.None{}, s.Raft.Replica.Proposer.AuditWith(r.Context(), row, a.Facts)
}

func (s *Server) database(name string) (*sumdb.DB, error) {
	i := slices.IndexFunc(s.Databases, func(db *sumdb.DB) bool { return db.Name() == name })
	if i < 0 {
		return nil, artifact.Rejected("the mirror does not trust the checksum database %.200q; see --sumdb",
			name)
	}
	return s.Databases[i], nil
}

// Tiles imports a checksum database's tree head and tiles. See [sumdb.DB.OfferTiles].
func (s *Server) Tiles(r api.Request, offer bundle.TileOffer) (bundle.TileAnswer, error) {
	db, err := s.database(offer.Database)
	if err != nil {
		return bundle.TileAnswer{}, err
	}

	tiles := map[tlog.Tile][]byte{}
	for path, data := range offer.Tiles {
		t, err := sumdb.ParseTile(path)
		if err != nil {
			return bundle.TileAnswer{}, artifact.BadRequest("%.80q: %v", path, err)
		}
		tiles[t] = data
	}

	err = db.OfferTiles(r.Context(), offer.Head, tiles)
	switch {
	case errors.Is(err, sumdb.ErrGap):
		return bundle.TileAnswer{Gap: true}, nil
	case errors.Is(err, artifact.ErrUnavailable) && db.Frozen(r.Context()) != nil:
		// Retrying will not help while the database is frozen because of a fork, so return a
		// permanent error.
		reason := artifact.WithoutClass(err.Error(), artifact.ErrUnavailable)
		return bundle.TileAnswer{}, fmt.Errorf("%s: %w", reason, artifact.ErrVerification)
	}
	return bundle.TileAnswer{}, err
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

// List imports a module's version list and @latest response. See [fetch.Importer.ImportListing].
func (s *Server) List(r api.Request, l bundle.Listing) (api.None, error) {
	return api.None{}, s.Importer.ImportListing(r.Context(), l.Path, l.List, l.Latest, l.At)
}

// Rules verifies and applies the signed rules from a bundle. See [sites.Site.Adopt].
func (s *Server) Rules(r api.Request, offer bundle.RuleOffer) (bundle.RuleAnswer, error) {
	if s.Site.CheckOwnPolicy() != nil {
		return bundle.RuleAnswer{}, artifact.Rejected("this mirror takes its rules from its primary mirror; export the bundle without --with-rules")
	}

	key, err := note.NewVerifier(offer.Key)
	if err != nil {
		return bundle.RuleAnswer{}, artifact.BadRequest("key: %v", err)
	}

	c, err := s.confirmed(r.Context(), func() error {
		if err := s.keepDeletedTags(r.Context(), offer.Body); err != nil {
			return err
		}
		return s.Site.Adopt(r.Context(), offer.Signed, offer.Body, key)
	})
	if errors.Is(err, sites.ErrOlder) {
		return bundle.RuleAnswer{Older: true}, nil
	}
	return bundle.RuleAnswer{Confirmation: c}, err
}

// Refusals applies the removals and malware blocks from a bundle. See [sites.Site.AdoptRefusals].
func (s *Server) Refusals(r api.Request, offer bundle.RefusalsOffer) (api.Confirmation, error) {
	key, err := note.NewVerifier(offer.Key)
	if err != nil {
		return api.Confirmation{}, artifact.BadRequest("key: %v", err)
	}
	return s.confirmed(r.Context(), func() error { return s.Site.AdoptRefusals(r.Context(), offer.Refusals, key) })
}

// Feed imports the advisory feed in the request body. See [sites.Site.PutFeed].
func (s *Server) Feed(r api.Request, q bundle.FeedQuery) (api.None, error) {
	return api.None{}, s.Site.PutFeed(r.Context(), q.Digest, r.Body)
}
