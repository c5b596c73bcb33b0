package sumdb

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/retry"
)

// These are the Cache-Control values for each kind of response. Tiles never change. Lookup
// responses also remain valid, because tiles for older heads are still served, but they expire
// after an hour in case a more suitable head has become available. /latest expires quickly, because
// its callers want current data.
var (
	cacheTile   = []string{"public, max-age=31536000, immutable"}
	cacheLookup = []string{"public, max-age=3600"}
	cacheLatest = []string{"public, max-age=30"}
	cacheNever  = []string{"no-store"}
)

// maxPath is the maximum length of a request path, in bytes.
const maxPath = 2 << 10

// server answers clients and other nodes over HTTP.
type server struct {
	*shared
	sources   *sources
	trees     *trees
	history   *history
	forkWatch *forkWatch
	advancer  *advancer
	records   *records

	replies   lru.Cache[string, lookupReply] // answers to lookups, by path
	tilePaths lru.Cache[string, tlog.Tile]   // parsed paths of served tiles

	repliesFor atomic.Int64 // size of the newest committed head when a reply was last cached
}

func newServer(recs *records) *server {
	return &server{
		shared:    recs.shared,
		sources:   recs.sources,
		trees:     recs.trees,
		history:   recs.history,
		forkWatch: recs.forkWatch,
		advancer:  recs.advancer,
		records:   recs,
		replies:   lru.New[string, lookupReply](replyBytes),
		tilePaths: lru.New[string, tlog.Tile](pathBytes),
	}
}

// serve answers /supported, /latest, /lookup/… and /tile/…. The caller removes the prefix
// /sumdb/<name>. Successful responses are byte-for-byte identical to those of x/mod's sumdb.Server.
// Errors get specific status codes, whereas sumdb.Server reports failed operations only as 404 or
// 500.
//
// With the header "Disable-Module-Fetch: true", the answer comes from stored data or is 404. No
// source is contacted, not even in the background.
func (srv *server) serve(w http.ResponseWriter, r *http.Request, path string) {
	srv.answer(w, r, path, (*records).findViaOwner, srv.config.Retry)
}

// answer serves path, retrying temporary faults. Lookups that may contact a source use the given
// recordFinder.
func (srv *server) answer(w http.ResponseWriter, r *http.Request, path string, find recordFinder, loop retry.Loop) {
	var class string
	err := loop.Do(r.Context(), func(ctx context.Context) (err error) {
		if ctx != r.Context() {
			r = r.WithContext(ctx)
		}
		class, err = srv.answerOnce(w, r, path, find)
		return err
	})

	status := http.StatusOK
	if err != nil {
		status = writeError(w, srv.config.Log, err)
	}
	srv.metrics.countAnswer(class, status)
}

// answerOnce makes one attempt to serve path, and returns the class of the request for the metrics.
// If it returns an error, it has sent nothing.
func (srv *server) answerOnce(w http.ResponseWriter, r *http.Request, path string,
	find recordFinder) (class string, err error) {
	class, _, _ = strings.Cut(strings.TrimPrefix(path, "/"), "/")
	storedOnly := artifact.FetchDisabled(r)

	switch {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		class = "other"
		w.Header().Set("Allow", "GET, HEAD")
		err = &statusError{http.StatusMethodNotAllowed, "only GET and HEAD are allowed"}
	case len(path) > maxPath:
		class = "other"
		err = badRequest("path is too long")
	case path == "/supported":
		err = srv.serveSupported(w, r, storedOnly)
	case path == "/latest":
		err = srv.serveLatest(w, r, storedOnly)
	case strings.HasPrefix(path, "/lookup/"):
		err = srv.serveLookup(w, r, path, storedOnly, find)
	case strings.HasPrefix(path, "/tile/"):
		err = srv.serveTile(w, r, path, storedOnly)
	default:
		class = "other"
		err = &statusError{http.StatusNotFound, "a checksum database has /supported, /latest, /lookup and /tile"}
	}
	return class, err
}

// serveSupported responds with 200 if this node can answer lookups, and otherwise with 503. It
// avoids 404, which would make the client bypass the mirror and contact the database directly.
func (srv *server) serveSupported(w http.ResponseWriter, r *http.Request, storedOnly bool) error {
	ctx, cancel := context.WithTimeout(r.Context(), supportedTimeout)
	defer cancel()

	if _, err := srv.currentHead(ctx, storedOnly); err != nil {
		class := artifact.ErrUnavailable
		if errors.Is(err, artifact.ErrNoQuorum) {
			class = artifact.ErrNoQuorum
		}
		return retry.Either(fmt.Errorf("no lookup can be served yet: %v: %w", err, class), err)
	}

	newReply(nil, typeText, cacheNever).send(w, r)
	return nil
}

func (srv *server) serveLatest(w http.ResponseWriter, r *http.Request, storedOnly bool) error {
	h, err := srv.history.committed(r.Context())
	isKnownComplete := err == nil && srv.trees.isEdgeStored(h.Tree, h.Tree)
	if !isKnownComplete {
		if h, err = srv.findLatest(r.Context(), storedOnly); err != nil {
			return err
		}
	}

	newReply(h.note, typeText, cacheLatest).send(w, r)
	return nil
}

// findLatest returns the newest head for which the tiles on the tree's right edge are stored.
// Failing that, it fetches those tiles for the current head.
func (srv *server) findLatest(ctx context.Context, storedOnly bool) (head, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	current, err := srv.currentHead(ctx, storedOnly)
	if err != nil {
		return head{}, err
	}

	h, err := srv.newestUsable(ctx, current, func(h head) error {
		if !srv.trees.edgeAvailable(ctx, h, h, noFetch) {
			return fmt.Errorf("the edge of the tree of %d records %w", h.N, errTileMissing)
		}
		return nil
	})
	switch {
	case err == nil:
		return h, nil
	case storedOnly:
		return head{}, missingTileAsNotFound(err)
	case srv.trees.edgeAvailable(ctx, current, current, mayFetch):
		return current, nil
	}
	return head{}, err
}

func (srv *server) serveLookup(w http.ResponseWriter, r *http.Request, path string, storedOnly bool,
	find recordFinder) error {
	resp, cached := srv.replies.Get(path)
	if !cached {
		m, err := parseLookupPath(path)
		if err != nil {
			return badRequest(err.Error())
		}
		resp.module = m
	}

	m := resp.module
	// Check this even for a cached response, because the module may have become private since.
	if srv.config.Private != nil && srv.config.Private(m.Path) {
		return fmt.Errorf("%s is private and not looked up in %s; set GONOSUMDB for it: %w", m.Path, srv.name, errPrivate)
	}

	late := srv.history.lateNote.Load()
	if current, err := srv.history.committed(r.Context()); cached && err == nil && resp.isFor(current, late) {
		resp.reply.send(w, r)
		return nil
	}

	ctx, cancel := context.WithTimeout(r.Context(), srv.config.LookupBudget)
	defer cancel()
	if storedOnly {
		find = (*records).findStored
	}
	resp, err := srv.compose(ctx, m, storedOnly, find)
	if err != nil {
		return err
	}

	if resp.uncommitted {
		w.Header()["Modmirror-Committed"] = notCommitted
	} else if !storedOnly && !resp.lacksKeys {
		// Responses restricted to stored data are not cached, because they may not use the best tree
		// head.
		resp.late = late
		srv.cacheReply(path, resp)
	}
	resp.reply.send(w, r)
	return nil
}

// cacheReply caches a lookup response. Its cost omits the note, which it shares with other replies.
// So outdated replies are dropped when the head moves, or they could keep many notes in memory.
func (srv *server) cacheReply(path string, resp lookupReply) {
	if srv.repliesFor.Swap(resp.newest) != resp.newest {
		for _, outdated := range srv.replies.Keys(func(string) bool { return true }) {
			srv.replies.Delete(outdated)
		}
	}
	srv.replies.Put(path, resp, resp.cost(), noExpiry)
}

// parseLookupPath parses /lookup/<escaped path>@<escaped version>.
func parseLookupPath(p string) (m module.Version, err error) {
	p, isLookup := strings.CutPrefix(p, "/lookup/")
	escPath, escVersion, hasVersion := strings.Cut(p, "@")
	if !isLookup || !hasVersion {
		return m, fmt.Errorf("want /lookup/<module>@<version>")
	}

	if m.Path, err = module.UnescapePath(escPath); err != nil {
		return m, err
	}
	if m.Version, err = module.UnescapeVersion(escVersion); err != nil {
		return m, err
	}
	return m, checkModule(m)
}
