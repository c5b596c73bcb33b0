package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strconv"
	"strings"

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

	replies   *lru.Cache[string, lookupReply] // answers to lookups, by path
	tilePaths *lru.Cache[string, tlog.Tile]   // parsed paths of served tiles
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

// ServeHTTP answers /supported, /latest, /lookup/… and /tile/…. The caller removes the prefix
// /sumdb/<name>. A successful answer has the same bytes as that of x/mod's sumdb.Server. Errors
// have precise statuses, where that server knows only 404 and 500.
//
// With the header "Disable-Module-Fetch: true", the answer comes from stored data or is 404. No
// source is asked, not even in the background.
func (srv *server) ServeHTTP(w http.ResponseWriter, r *http.Request) { srv.serve(w, r, r.URL.Path) }

func (srv *server) serve(w http.ResponseWriter, r *http.Request, path string) {
	srv.answer(w, r, path, (*records).findViaOwner, srv.Retry)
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
		status = writeError(w, srv.Log, err)
	}
	srv.metrics.countAnswer(class, status)
}

// answerOnce makes one attempt to serve path, and returns the class of the request for the metrics.
// If it returns an error, it has sent nothing.
func (srv *server) answerOnce(w http.ResponseWriter, r *http.Request, path string,
	find recordFinder) (class string, err error) {
	class, _, _ = strings.Cut(strings.TrimPrefix(path, "/"), "/")
	heldOnly := isHeldOnly(r)

	switch {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		class = "other"
		w.Header().Set("Allow", "GET, HEAD")
		err = &statusError{http.StatusMethodNotAllowed, "only GET and HEAD are answered"}
	case len(path) > maxPath:
		class = "other"
		err = badRequest("path is too long")
	case path == "/supported":
		err = srv.serveSupported(w, r, heldOnly)
	case path == "/latest":
		err = srv.serveLatest(w, r, heldOnly)
	case strings.HasPrefix(path, "/lookup/"):
		err = srv.serveLookup(w, r, path, heldOnly, find)
	case strings.HasPrefix(path, "/tile/"):
		err = srv.serveTile(w, r, path, heldOnly)
	default:
		class = "other"
		err = &statusError{http.StatusNotFound, "a checksum database has /supported, /latest, /lookup and /tile"}
	}
	return class, err
}

// isHeldOnly reports whether the client wants an answer from stored data only.
func isHeldOnly(r *http.Request) bool {
	v := r.Header["Disable-Module-Fetch"]
	if len(v) == 0 {
		return false
	}
	heldOnly, err := strconv.ParseBool(v[0])
	return heldOnly && err == nil
}

// serveSupported responds with 200 if this node can answer lookups, and otherwise with 503. It
// avoids 404, which would make the client bypass the mirror and contact the database directly.
func (srv *server) serveSupported(w http.ResponseWriter, r *http.Request, heldOnly bool) error {
	ctx, cancel := context.WithTimeout(r.Context(), supportedBudget)
	defer cancel()

	if _, err := srv.currentHead(ctx, heldOnly); err != nil {
		class := artifact.ErrUnavailable
		if errors.Is(err, artifact.ErrNoQuorum) {
			class = artifact.ErrNoQuorum
		}
		return retry.Either(fmt.Errorf("no lookup can be answered yet: %v: %w", err, class), err)
	}

	newReply(nil, typeText, cacheNever).send(w, r)
	return nil
}

func (srv *server) serveLatest(w http.ResponseWriter, r *http.Request, heldOnly bool) error {
	ctx, cancel := context.WithTimeout(r.Context(), fetchBudget)
	defer cancel()

	now, err := srv.currentHead(ctx, heldOnly)
	if err != nil {
		return err
	}

	h, err := srv.newestUsable(ctx, now, func(h head) error {
		if !srv.trees.edgeHeld(ctx, h, h, false) {
			return fmt.Errorf("the edge of the tree of %d records %w", h.N, errNotHeld)
		}
		return nil
	})
	if err != nil {
		if heldOnly {
			return notHeldAsAbsent(err)
		}
		if !srv.trees.edgeHeld(ctx, now, now, true) {
			return err
		}
		h = now
	}

	newReply(h.note, typeText, cacheLatest).send(w, r)
	return nil
}

func (srv *server) serveLookup(w http.ResponseWriter, r *http.Request, path string, heldOnly bool,
	find recordFinder) error {
	c, cached := srv.replies.Get(path)
	if !cached {
		m, err := parseLookupPath(path)
		if err != nil {
			return badRequest(err.Error())
		}
		c.module = m
	}

	m := c.module
	// Check this even for a cached response, because the module may have become private since.
	if srv.Private != nil && srv.Private(m.Path) {
		return fmt.Errorf("%s is private and not asked of %s; set GONOSUMDB for it: %w", m.Path, srv.name, errPrivate)
	}

	if now, err := srv.history.committed(r.Context()); cached && err == nil && now.N == c.newest {
		c.reply.send(w, r)
		return nil
	}

	ctx, cancel := context.WithTimeout(r.Context(), srv.LookupBudget)
	defer cancel()
	if heldOnly {
		find = (*records).findHeld
	}
	c, err := srv.compose(ctx, m, heldOnly, find)
	if err != nil {
		return err
	}

	if c.uncommitted {
		w.Header()["Modmirror-Committed"] = notCommitted
	} else if !heldOnly {
		// Responses restricted to stored data are not cached, because they may not use the best tree
		// head.
		srv.replies.Put(path, c, c.cost(), 0)
	}
	c.reply.send(w, r)
	return nil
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

func (srv *server) serveTile(w http.ResponseWriter, r *http.Request, path string, heldOnly bool) error {
	t, known := srv.tilePaths.Get(path)
	if !known {
		var err error
		if t, err = parseTilePath(path); err != nil {
			return err
		}
	}

	data, proven, err := srv.tile(r.Context(), t, heldOnly)
	if err != nil {
		return err
	}
	if !proven {
		newReply(data, typeBinary, cacheNever).send(w, r)
		return nil
	}

	if !known {
		srv.tilePaths.Put(path, t, 0, 0)
	}
	newReply(data, typeBinary, cacheTile).send(w, r)
	return nil
}

// parseTilePath parses /tile/8/…, and refuses tiles that no realistic tree has. tlog.ParseTilePath
// accepts heights up to 30, at which a tile has 32 GiB.
func parseTilePath(p string) (tlog.Tile, error) {
	p, ok := strings.CutPrefix(p, "/")
	if !ok || len(p) > 64 {
		return tlog.Tile{}, badRequest("malformed tile path")
	}
	t, err := tlog.ParseTilePath(p)
	if err != nil {
		return t, badRequest(err.Error())
	}

	if t.L == -1 {
		return t, &statusError{http.StatusNotFound, "data tiles are not served here"}
	}
	if t.H != tileHeight {
		return t, &statusError{http.StatusNotFound, "the only tile height is 8"}
	}
	if checkTile(t) != nil {
		return t, &statusError{http.StatusNotFound, "there is no such tile"}
	}
	return t, nil
}

// tile returns t from the store, or fetches and authenticates it. If no known head covers t, the
// proven result is false; see [server.unprovenTile]. If heldOnly is set, no source is asked.
func (srv *server) tile(ctx context.Context, t tlog.Tile, heldOnly bool) (b []byte, proven bool, err error) {
	b, missing := srv.Tiles.Tile(t)
	switch {
	case missing == nil:
		return b, true, nil
	case heldOnly && errors.Is(missing, fs.ErrNotExist):
		return nil, false, fmt.Errorf("%s is not stored: %w", t.Path(), fs.ErrNotExist)
	case heldOnly:
		return nil, false, unreadable(t, missing)
	}

	ctx, cancel := context.WithTimeout(ctx, fetchBudget)
	defer cancel()
	now, err := srv.advancer.ensureHead(ctx)
	if err != nil {
		return nil, false, notAbsent(err)
	}

	if !within(t, now.N) {
		now, err = srv.advancer.headWith(ctx, t, now)
		if err != nil && !errors.Is(missing, fs.ErrNotExist) {
			return nil, false, unreadable(t, missing)
		}
		if err != nil {
			b, err = srv.unprovenTile(ctx, t, now, err)
			return b, false, err
		}
	}

	b, err = srv.tileOf(ctx, t, now)
	return b, true, err
}

// tileOf returns t, authenticated against the given head, whose tree must contain it.
func (srv *server) tileOf(ctx context.Context, t tlog.Tile, now head) ([]byte, error) {
	last := tlog.StoredHashIndex(t.L*tileHeight, t.N<<tileHeight+int64(t.W)-1)
	v := srv.trees.view(ctx, now.Tree)
	if _, err := v.ReadHashes([]int64{last}); err != nil {
		if srv.Offline && errors.Is(err, errNotHeld) {
			return nil, fmt.Errorf("%s is not stored, and this mirror is offline: %w", t.Path(), fs.ErrNotExist)
		}
		return nil, notAbsent(err)
	}

	b, err := srv.Tiles.Tile(t)
	return b, notAbsent(err)
}

// within reports whether a tree of n records has all the hashes of t.
func within(t tlog.Tile, n int64) bool {
	return t.N<<tileHeight+int64(t.W) <= n>>uint(t.L*tileHeight)
}
