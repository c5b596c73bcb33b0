package sumdb

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

const (
	// ownerTimeout limits a lookup that is delegated to another node. It is long enough for that
	// node to try a second source if its first one hangs.
	ownerTimeout = lookupHedge + 5*time.Second
	maxOwners    = 64 // maximum size of an ownerSet
)

// ownerSet tracks the health of the nodes to which lookups are delegated; see [Config.Owner].
type ownerSet struct {
	mu    sync.Mutex
	known map[string]*source // keyed by node name; guarded by mu
}

func (o *ownerSet) of(src Source) *source {
	o.mu.Lock()
	defer o.mu.Unlock()

	s := o.known[src.String()]
	if s == nil {
		if o.known == nil || len(o.known) == maxOwners {
			o.known = make(map[string]*source)
		}
		s = newSource(0, src, false)
		s.peer = true
		o.known[src.String()] = s
	}
	return s
}

// findViaOwner finds the record for a client's lookup. It asks the owner first, and the sources if
// that fails; see [Config.Owner].
func (recs *records) findViaOwner(ctx context.Context, m module.Version) (artifact.Record, error) {
	owner := recs.owner(ctx, m)
	if owner == nil {
		return recs.find(ctx, m)
	}

	budget := timeShare(ctx, ownerTimeout, 2)
	v, err := recs.doShared(ctx, "ask the owner for "+m.String(), budget, func(ctx context.Context) (any, error) {
		return recs.lookupByOwner(ctx, owner, m)
	})
	if ctx.Err() != nil {
		return artifact.Record{}, ctx.Err()
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		recs.metrics.countLookup("owner", err)
		r, _ := v.(artifact.Record)
		return r, err
	}

	recs.Log.Debug("lookup at the owner failed", "module", m.Path, "version", m.Version, "err", err)
	r, localErr := recs.find(ctx, m)
	switch {
	case localErr == nil:
		return r, nil
	case errors.Is(localErr, fs.ErrNotExist) && isInvalid(err):
		// The owner's response failed verification. Report that rather than hiding it behind our own
		// 404.
		return r, err
	case errors.Is(localErr, fs.ErrNotExist):
		return r, localErr
	}
	return r, retry.WithPeerError(localErr, err)
}

// owner returns the node that looks up m for the cluster. It returns nil if that is this node, if
// the result is already known locally, if the database is frozen, or if the owner has failed
// recently.
func (recs *records) owner(ctx context.Context, m module.Version) *source {
	if recs.Owner == nil || len(recs.sources.list) == 0 || recs.history.checkFrozen(ctx) != nil {
		return nil
	}
	if _, err := recs.findHeld(ctx, m); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if at, ok := recs.absent.Get(m); ok && time.Since(at) < absentFor {
		return nil
	}

	src := recs.Owner(m)
	if src == nil {
		return nil
	}
	s := recs.owners.of(src)
	if s.isDemoted(classLookup, time.Now()) {
		return nil
	}
	return s
}

func (recs *records) lookupByOwner(ctx context.Context, owner *source, m module.Version) (artifact.Record, error) {
	end, path, err := recs.beginLookup(m)
	if err != nil {
		return artifact.Record{}, err
	}
	defer end()

	r, err := recs.lookupAt(ctx, owner, m, path)
	recs.noteLookup(m, result[artifact.Record]{source: owner, val: r, err: err})
	if err != nil {
		return r, fmt.Errorf("look up %s at %s: %w", m, recs.name, err)
	}
	return r, nil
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
		return nil, fmt.Errorf("%.100q is no path of a checksum database: %w", path, artifact.ErrMalformed)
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
		return artifact.ErrRefused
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

func (w *bodyWriter) Header() http.Header         { return w.header }
func (w *bodyWriter) WriteHeader(status int)      { w.status = status }
func (w *bodyWriter) Write(b []byte) (int, error) { return w.body.Write(b) }

// ServeOwner answers a node that considers this node the owner; see [Config.Owner]. Unlike
// ServeHTTP it never asks an owner, so two nodes that disagree do not wait for each other.
func (srv *server) ServeOwner(w http.ResponseWriter, r *http.Request) {
	srv.answer(w, r, r.URL.Path, (*records).find, retry.Loop{})
}
