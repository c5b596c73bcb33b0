package export

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/warm"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
)

// Server provides the handlers that the export command calls on the internal port. All fields are
// required.
type Server struct {
	Mirror  *mirror.Mirror
	SumDBs  http.Handler // answers /sumdb/
	Catalog replicate.Reader
	Centre  *sites.Centre
	Private *private.List
	Raft    *cluster.RaftLog
}

// State returns the information that the command needs to start an export. It fails if the cluster
// has no quorum.
func (s *Server) State(r api.Request, _ api.None) (bundle.ExportState, error) {
	ctx := r.Context()
	if err := s.Raft.Sync(ctx); err != nil {
		return bundle.ExportState{}, err
	}
	key, err := s.Centre.Key(ctx)
	if err != nil {
		return bundle.ExportState{}, err
	}

	through, err := s.Catalog.Clock(ctx)
	if err != nil {
		return bundle.ExportState{}, err
	}
	facts, err := s.Catalog.Facts(ctx, catalog.ActionExport)
	entries := append([]private.Entry{}, s.Private.Entries()...)
	return bundle.ExportState{Key: key, Through: through, Earlier: bundle.ExportedTrees(facts), Private: entries}, err
}

const changesPageSize = 5000

// Changes returns one page of the versions that were published after q.After.
func (s *Server) Changes(r api.Request, q bundle.ChangesQuery) (bundle.Changes, error) {
	after, err := time.Parse(time.RFC3339Nano, q.After)
	if err != nil {
		return bundle.Changes{}, artifact.BadRequest("after: %v", err)
	}
	from, err := s.Catalog.SeqAt(r.Context(), after.Add(time.Nanosecond))
	if err != nil {
		return bundle.Changes{}, err
	}

	var page bundle.Changes
	for c, err := range s.Catalog.Changes(r.Context(), from) {
		if err != nil || len(page.Wants) == changesPageSize {
			return page, err
		}
		page.Wants = append(page.Wants, bundle.Want{Module: c.Manifest.Module, Zip: !c.Manifest.Zip.IsZero()})
		page.Last = c.At
	}
	if len(page.Wants) == changesPageSize {
		return page, nil
	}

	page.Private, err = s.privatePaths(r.Context())
	return page, err
}

// privatePaths returns the stored private modules that this node serves.
func (s *Server) privatePaths(ctx context.Context) ([]string, error) {
	paths, err := s.Catalog.AllModules(ctx, "")
	return slices.DeleteFunc(paths, func(path string) bool { return !s.Private.IsServed(path) }), err
}

// File serves the path in the query parameter "path": one of the GOPROXY protocol, one below
// /sumdb/, or a list of packages.
func (s *Server) File(w http.ResponseWriter, r *http.Request) {
	path := bundle.ExportFile.Query(r).Path
	if strings.HasPrefix(path, "/sumdb/") {
		r = r.Clone(r.Context())
		r.URL.Path = path
		s.SumDBs.ServeHTTP(w, r)
		return
	}

	if err := s.sendModuleFile(w, auth.OperatorRequest(r.Context()), path); err != nil {
		retry.SetAge(w.Header(), err)
		http.Error(w, mirror.Reason(err), mirror.StatusOf(err))
	}
}

func (s *Server) sendModuleFile(w http.ResponseWriter, operator *http.Request, path string) error {
	if strings.HasPrefix(path, warm.PackagesPath) {
		_, operator.URL.RawQuery, _ = strings.Cut(path, "?")
		return (&warm.Handler{Get: s.Mirror.Get}).ServePackages(w, operator)
	}

	req, err := artifact.ParseRequest(path)
	if err != nil {
		return err
	}
	req.Tagged = true
	c, err := s.Mirror.Get(operator.Context(), operator, req)
	if err != nil {
		return err
	}
	defer c.Close()

	w.Header().Set("Content-Length", strconv.FormatInt(c.Size, 10))
	// A copy error needs no handling, because the export command will detect the truncated body.
	_, _ = io.Copy(w, c)
	return nil
}

// Zips streams the zips of the versions listed in the request body, each preceded by an empty line.
// If a zip can no longer be served, the response ends with two lines instead: the reason, and a
// JSON [answer] that carries the status.
func (s *Server) Zips(w http.ResponseWriter, r *http.Request) {
	var versions []module.Version
	if err := cluster.ReadJSON(r, bundle.ExportZips.MaxBody, &versions); err != nil {
		cluster.SendError(w, err)
		return
	}

	buffer := make([]byte, 256<<10)
	for _, mv := range versions {
		c, err := s.open(r.Context(), mv, artifact.Zip)
		if err != nil {
			var a answer
			a.setError(err)
			fmt.Fprintln(w, printable.Line(a.Reason))
			// If this write fails, the client has disconnected and cannot be told anything.
			_ = json.NewEncoder(w).Encode(a)
			return
		}

		fmt.Fprintln(w)
		// The wrapper hides the ReadFrom method of w, so that CopyBuffer uses the large buffer.
		_, err = io.CopyBuffer(struct{ io.Writer }{w}, io.NewSectionReader(c, 0, c.Size), buffer)
		c.Close()
		if err != nil {
			// The export command will detect that the zip is truncated.
			return
		}
	}
}

// Sign signs the request body, which is a bundle's table of contents (the file CONTENTS).
func (s *Server) Sign(r api.Request, _ api.Stream) ([]byte, error) {
	sum := sha256.New()
	n, err := io.Copy(sum, io.LimitReader(r.Body, bundle.MaxContents+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the request: %w: %w", err, artifact.ErrUnavailable)
	case n > bundle.MaxContents:
		return nil, fmt.Errorf("more than %d bytes: %w", bundle.MaxContents, artifact.ErrMalformed)
	}
	return s.Centre.SignBundle(r.Context(), [sha256.Size]byte(sum.Sum(nil)))
}

// Record adds an audit entry for the export that the request body describes.
func (s *Server) Record(r api.Request, a bundle.Record) (api.None, error) {
	row := catalog.Audit{Actor: a.Actor, Action: catalog.ActionExport, Reason: a.Reason}
	return api.None{}, s.Raft.Replica.Proposer.AuditWith(r.Context(), row, a.Facts)
}
