package mirror

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/offer"
	"modmirror/mirror/guard"
)

// OwnSumDB is the cluster's own checksum database. It leaves permission checks to the mirror.
type OwnSumDB interface {
	offer.Signer
	// Has reports whether the database is served under this name.
	Has(ctx context.Context, name string) bool
	// Head returns the newest tree head.
	Head(ctx context.Context, name string) (*artifact.OwnName, error)
	// Lookup returns a version's record together with a signed tree head. If the version is not in
	// the database yet, it obtains the record by calling prove. It must hide private versions
	// unless the private argument is true.
	Lookup(ctx context.Context, name string, m module.Version, private bool,
		prove func(context.Context) (artifact.Record, error)) ([]byte, error)
	// Tile returns a tile, and reports whether it is immutable.
	Tile(ctx context.Context, name, path string) (data []byte, signed bool, err error)
}

func (c *Config) gosumdb(ctx context.Context) string {
	if c.OwnSumDB == nil {
		return ""
	}
	return c.OwnSumDB.GOSUMDB(ctx)
}

// SumDB returns the handler for /sumdb/ and /cached-only/sumdb/. It serves [Config.OwnSumDB]
// itself, and passes all other requests to the given handler, which never sees credentials or
// lookups of private modules.
func (m *Mirror) SumDB(public http.Handler) http.Handler {
	return m.handler(Options{Repeat: true}, classSumDB, func(w *response, r *http.Request) error {
		escaped := r.URL.EscapedPath()
		cachedOnly := strings.HasPrefix(escaped, artifact.CachedOnlyPrefix)
		path, err := artifact.DecodePath(escaped)
		if err != nil {
			w.hidden = !m.config.Private.IsEmpty()
			return err
		}

		if name, rest := cutSumDBPath(path); m.config.OwnSumDB != nil && m.config.OwnSumDB.Has(r.Context(), name) {
			return m.serveOwnSumDB(w, name, rest, cachedOnly || fetchDisabled(r))
		}

		if err := m.checkPublicLookup(w, path); err != nil {
			return err
		}
		public.ServeHTTP(w, forPublicSumDB(r, cachedOnly))
		w.outcome = outcomeOf(w.status)
		return nil
	})
}

// cutSumDBPath splits /sumdb/NAME/REST. NAME may contain slashes, but no element after the first
// may be "lookup" or "tile".
func cutSumDBPath(path string) (name, rest string) {
	_, path, _ = strings.Cut(path, "/sumdb/")
	end := strings.LastIndexByte(path, '/')
	for _, element := range [...]string{"/lookup/", "/tile/"} {
		if i := strings.Index(path, element); i >= 0 {
			end = min(end, i)
		}
	}
	return path[:max(end, 0)], path[end+1:]
}

// checkPublicLookup returns an error if the request would reveal a private module path to a public
// checksum database.
func (m *Mirror) checkPublicLookup(w *response, path string) error {
	_, lookup, ok := strings.Cut(path, "/lookup/")
	if !ok || m.config.Private.IsEmpty() {
		return nil
	}

	escaped, _, _ := strings.Cut(lookup, "@")
	mod, err := module.UnescapePath(escaped)
	_, refused := m.guard.AudienceOf(mod)
	w.hidden = err != nil || refused != nil
	if !m.config.Private.IsPrivate(mod) {
		return refused
	}

	if key := m.config.gosumdb(w.request.Context()); key != "" && m.config.Private.IsServed(mod) {
		err := fmt.Errorf("%s is private, and only this mirror's own checksum database can verify it; "+
			"if the operator confirms the key, run: go env -w GOSUMDB=%s: %w", mod, key, artifact.ErrPolicy)
		return &guard.AccessError{Err: err}
	}
	if m.config.Private.IsServed(mod) {
		err := fmt.Errorf("%s is private here and in no checksum database; "+
			"run modmirror login, or add it to the client's GONOSUMDB: %w", mod, artifact.ErrPolicy)
		return &guard.AccessError{Err: err}
	}
	return fmt.Errorf("%s is private here and in no checksum database: %w", mod, guard.ErrPrivate)
}

var credentialHeaders = [...]string{"Authorization", "Cookie", "Proxy-Authorization"}

// forPublicSumDB returns r without credentials and without the prefix /cached-only. Most requests
// have neither, and are not copied.
func forPublicSumDB(r *http.Request, cachedOnly bool) *http.Request {
	if !cachedOnly && !slices.ContainsFunc(credentialHeaders[:], func(k string) bool { return r.Header[k] != nil }) {
		return r
	}

	r = r.Clone(r.Context())
	for _, k := range credentialHeaders {
		delete(r.Header, k)
	}

	if cachedOnly {
		r.URL.Path = strings.TrimPrefix(r.URL.Path, artifact.CachedOnlyPrefix)
		r.URL.RawPath = strings.TrimPrefix(r.URL.RawPath, artifact.CachedOnlyPrefix)
		r.Header.Set("Disable-Module-Fetch", "true")
	}
	return r
}

// serveOwnSumDB serves /sumdb/NAME/PATH from the cluster's own checksum database.
func (m *Mirror) serveOwnSumDB(w *response, name, path string, cachedOnly bool) (err error) {
	var a *answer
	switch ctx := w.request.Context(); {
	case strings.HasPrefix(path, "lookup/"):
		a, err = m.ownLookup(ctx, w, name, path, cachedOnly)
	case strings.HasPrefix(path, "tile/"):
		a, err = m.ownTile(ctx, w, name, path)
	case path == "supported", path == "latest", path == "checkpoint":
		a, err = m.ownHead(ctx, name, path)
	default:
		err = artifact.NotExist("this checksum database has /supported, /latest, /checkpoint, /lookup and /tile")
	}

	// A fetch can take minutes, so check that the credential is still valid.
	if err == nil && w.outcome != artifact.OutcomeHit {
		err = w.watch.Check()
	}
	if err != nil {
		return err
	}
	return w.send(a)
}

// ownHead serves the signed tree head of the cluster's checksum database for /latest and
// /checkpoint. For /supported, it returns an empty body.
func (m *Mirror) ownHead(ctx context.Context, name, path string) (*answer, error) {
	head, err := m.config.OwnSumDB.Head(ctx, name)
	if err != nil {
		return nil, err
	}

	var body []byte
	switch path {
	case "latest":
		body = head.Note
	case "checkpoint":
		body = head.Checkpoint
		// An edge fetches the checkpoint after the tree head, so it may not have one yet.
		if len(body) == 0 {
			return nil, fmt.Errorf("this node has no checkpoint of %s yet: %w", name, artifact.ErrUnavailable)
		}
	}
	return newAnswer(body, typeText, noStore), nil
}

func (m *Mirror) ownLookup(ctx context.Context, w *response, name, path string, cachedOnly bool) (*answer, error) {
	mv, err := parseLookup(path)
	if err != nil {
		w.hidden = !m.config.Private.IsEmpty()
		return nil, artifact.BadRequest("want /lookup/<module>@<version>: %v", err)
	}

	if err := m.mayRead(&w.reader, mv.Path); err != nil {
		return nil, err
	}
	if err := m.guard.CheckShadowed(ctx, mv); err != nil {
		return nil, err
	}
	m.watch(&w.reader)

	// Without a configuration entry for the module, this node cannot know who may read its private
	// versions, so they must stay hidden. See resolve.IsUnlisted.
	listed := m.config.Private.Of(mv.Path) != nil
	body, err := m.config.OwnSumDB.Lookup(ctx, name, mv, listed, func(ctx context.Context) (artifact.Record, error) {
		w.outcome = artifact.OutcomeMiss
		return m.fetcher.Record(ctx, mv, cachedOnly, w.id)
	})
	if err == nil && m.config.Private.IsServed(mv.Path) {
		// Before this path was configured as private, a lookup may have logged the record of an
		// outsider's public module. Serve the record only if the private source has the same
		// content.
		_, err = m.fetcher.Record(ctx, mv, cachedOnly, w.id)
	}
	if err == nil {
		_, err = m.storedAlias(ctx, &w.reader, mv)
	}

	if m.entriesChanged(&w.reader) && ctx.Err() == nil {
		return m.ownLookup(ctx, w, name, path, cachedOnly)
	}
	return newAnswer(body, typeText, shortCached), err
}

func parseLookup(path string) (m module.Version, err error) {
	path, version, _ := strings.Cut(strings.TrimPrefix(path, "lookup/"), "@")
	if m.Path, err = module.UnescapePath(path); err != nil {
		return m, err
	}
	if m.Version, err = module.UnescapeVersion(version); err != nil {
		return m, err
	}

	if module.CanonicalVersion(m.Version) != m.Version {
		return m, fmt.Errorf("version %q is not canonical", m.Version)
	}
	_, major, _ := module.SplitPathVersion(m.Path)
	return m, module.CheckPathMajor(m.Version, major)
}

func (m *Mirror) ownTile(ctx context.Context, w *response, name, path string) (*answer, error) {
	contentType, cacheFor := typeBinary, noStore
	// Data tiles contain records, which reveal private module paths, so they require access to all
	// of them.
	if strings.Contains(path, "/data/") {
		contentType = typeText
		if err := m.logIn(&w.reader, private.All); err != nil {
			return nil, err
		}
	}

	data, signed, err := m.config.OwnSumDB.Tile(ctx, name, path)
	if signed {
		cacheFor = immutable
	}
	return newAnswer(data, contentType, cacheFor), err
}
