package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Set is an ordered list of checksum databases.
type Set struct {
	dbs []*DB
}

// NewSet returns a Set of the given databases. Duplicate names are an error.
func NewSet(dbs ...*DB) (*Set, error) {
	for i, db := range dbs {
		if slices.ContainsFunc(dbs[:i], func(o *DB) bool { return o.name == db.name }) {
			return nil, fmt.Errorf("checksum database %s is listed twice", db.name)
		}
	}
	return &Set{dbs: slices.Clone(dbs)}, nil
}

// Record calls [DB.Record] on each database in order until it finds a record for m. Any error other
// than "not found" ends the search, because the next database might give a different answer.
func (s *Set) Record(ctx context.Context, m module.Version) (artifact.Record, error) {
	return s.find(ctx, m, (*DB).Record)
}

// Verify is like [Set.Record], but calls [DB.Verify].
func (s *Set) Verify(ctx context.Context, m module.Version) (artifact.Record, error) {
	return s.find(ctx, m, (*DB).Verify)
}

func (s *Set) find(ctx context.Context, m module.Version,
	findIn func(*DB, context.Context, module.Version) (artifact.Record, error)) (artifact.Record, error) {
	err := fmt.Errorf("no checksum database is configured: %w", artifact.ErrUnavailable)
	for _, db := range s.dbs {
		var r artifact.Record
		r, err = findIn(db, ctx, m)
		if !errors.Is(err, fs.ErrNotExist) {
			return r, err
		}
	}
	return artifact.Record{}, err
}

// ServeHTTP answers /sumdb/<name>/…, where <name> may contain slashes. A request for an unknown
// name gets a 404, and is never forwarded upstream.
func (s *Set) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.serve(w, r, (*server).serve)
}

// ServePeer routes a request for /sumdb/<name>/… to that database's [server.servePeer].
func (s *Set) ServePeer(w http.ResponseWriter, r *http.Request) {
	s.serve(w, r, (*server).servePeer)
}

// serve passes the request to the database with the longest name that matches the path.
func (s *Set) serve(w http.ResponseWriter, r *http.Request,
	answer func(*server, http.ResponseWriter, *http.Request, string)) {
	var best *DB
	var path string // the rest of the path, after the database's name
	for _, db := range s.dbs {
		rest, ok := strings.CutPrefix(r.URL.Path, "/sumdb/"+db.name)
		matches := ok && strings.HasPrefix(rest, "/")
		if matches && (best == nil || len(db.name) > len(best.name)) {
			best, path = db, rest
		}
	}

	if best == nil {
		writeError(w, slog.New(slog.DiscardHandler),
			&statusError{http.StatusNotFound, "this mirror does not serve that checksum database"})
		return
	}
	answer(best.server, w, r, path)
}

// StoreTiles calls [DB.StoreTiles] on the database that r belongs to.
func (s *Set) StoreTiles(ctx context.Context, r artifact.Record, sent []byte) error {
	db, err := s.databaseOf(r)
	if err != nil {
		return err
	}
	return db.StoreTiles(ctx, r, sent)
}

// TilesToSend calls [DB.TilesToSend] on the database that r belongs to.
func (s *Set) TilesToSend(r artifact.Record, head *artifact.NewHead) []byte {
	db, err := s.databaseOf(r)
	if err != nil {
		return nil
	}
	return db.TilesToSend(r, head)
}

// WithHeadOfDatabase calls [DB.WithHead] on the database that r belongs to.
func (s *Set) WithHeadOfDatabase(ctx context.Context, r artifact.Record, publish PublishFunc) error {
	db, err := s.databaseOf(r)
	if err != nil {
		return err
	}
	return db.WithHead(ctx, r, publish)
}

// Commit calls [DB.Commit] on the database that r belongs to.
func (s *Set) Commit(ctx context.Context, r artifact.Record) (artifact.Record, error) {
	db, err := s.databaseOf(r)
	if err != nil {
		return r, err
	}
	return db.Commit(ctx, r)
}

func (s *Set) databaseOf(r artifact.Record) (*DB, error) {
	for _, db := range s.dbs {
		if db.name == r.Database {
			return db, nil
		}
	}
	return nil, fmt.Errorf("checksum database %q is not configured on this node: %w",
		r.Database, artifact.ErrUnavailable)
}

// Scrub calls [DB.Scrub] on every database.
func (s *Set) Scrub(ctx context.Context) error {
	var errs []error
	for _, db := range s.dbs {
		errs = append(errs, db.Scrub(ctx))
	}
	return errors.Join(errs...)
}
