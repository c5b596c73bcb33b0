package sumdb

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// This file answers requests from other nodes of the cluster. servePeer gives them the tiles and
// the head that this node already has. ServeOwner looks up a version on their behalf (owner.go).

// servePeer handles a request from another node. It serves tiles from the local store, and responds
// to /latest with the newest verified head, even if that is not committed. It never makes requests
// of its own, so two nodes that both lack a tile cannot keep asking each other for it. The caller
// must strip the /sumdb/<name> prefix.
func (srv *server) servePeer(w http.ResponseWriter, r *http.Request, path string) {
	if path == "/latest" {
		h, err := srv.history.newest(r.Context())
		if err != nil {
			writeError(w, srv.config.Log, err)
			return
		}
		newReply(h.note, typeText, cacheNever).send(w, r)
		return
	}

	if !strings.HasPrefix(path, "/tile/") {
		writeError(w, srv.config.Log, &statusError{http.StatusNotFound, "a peer has /latest and /tile"})
		return
	}

	storedOnly := r.Clone(r.Context())
	storedOnly.Header.Set("Disable-Module-Fetch", "true")
	srv.serve(w, storedOnly, path)
}

// ServeOwner handles a request from a peer that considers this node the owner, the node that looks
// up a version for the whole cluster; see [Config.Owner]. Unlike [Set.ServeHTTP], it never forwards
// the request, so two nodes that each take the other for the owner do not deadlock.
func (db *DB) ServeOwner(w http.ResponseWriter, r *http.Request) {
	var noRetries retry.Loop
	db.server.answer(w, r, r.URL.Path, (*records).find, noRetries)
}

// LookUp returns the response body that [DB.ServeOwner] would send for path, which is /latest,
// /lookup/… or /tile/…. Any status but 200 is converted to the corresponding error.
func (s *Set) LookUp(ctx context.Context, database, path string) ([]byte, error) {
	i := slices.IndexFunc(s.dbs, func(db *DB) bool { return db.name == database })
	if i < 0 {
		return nil, fmt.Errorf("this node does not know the checksum database %.100q: %w",
			database, artifact.ErrUnavailable)
	}
	if path != "/latest" && !strings.HasPrefix(path, "/lookup/") && !strings.HasPrefix(path, "/tile/") {
		return nil, fmt.Errorf("%.100q is not a path of a checksum database: %w", path, artifact.ErrMalformed)
	}

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
	if err != nil {
		return nil, err
	}
	r.URL.Path = path
	w := &bodyWriter{header: http.Header{}, status: http.StatusOK}
	s.dbs[i].ServeOwner(w, r)
	if w.status == http.StatusOK {
		return w.body.Bytes(), nil
	}

	err = fmt.Errorf("%s: %w", strings.TrimSpace(w.body.String()), errorOfStatus(w.status))
	return nil, retry.MarkAged(err, w.header)
}

// errorOfStatus returns the sentinel error that corresponds to an HTTP status.
func errorOfStatus(status int) error {
	switch status {
	case http.StatusNotFound:
		return fs.ErrNotExist
	case http.StatusForbidden:
		return artifact.ErrVerification
	case http.StatusBadRequest:
		return artifact.ErrMalformed
	case http.StatusGatewayTimeout:
		return artifact.ErrSilent
	}
	return artifact.ErrUnavailable
}

// bodyWriter buffers a response in memory. Checksum database responses are small.
type bodyWriter struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (w *bodyWriter) Header() http.Header { return w.header }

func (w *bodyWriter) WriteHeader(status int) { w.status = status }

func (w *bodyWriter) Write(b []byte) (int, error) { return w.body.Write(b) }
