package mirror

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
)

// SumDB returns the handler for /sumdb/ and /cached-only/sumdb/. It serves [Config.OwnSumDB]
// itself, and passes all other requests to the given handler, which never sees credentials or
// lookups of private modules.
func (m *Mirror) SumDB(public http.Handler) http.Handler {
	return m.handler(Options{Repeat: true}, classSumDB, func(w *response, r *http.Request) error {
		escaped := r.URL.EscapedPath()
		cachedOnly := strings.HasPrefix(escaped, artifact.CachedOnlyPrefix)
		path, err := artifact.DecodePath(escaped)
		if err != nil {
			w.hidePath = !m.config.Private.IsEmpty()
			return err
		}

		if name, rest := cutSumDBPath(path); m.config.OwnSumDB != nil && m.config.OwnSumDB.Has(r.Context(), name) {
			return m.serveOwnSumDB(w, name, rest, cachedOnly || artifact.FetchDisabled(r))
		}

		if err := m.checkPublicLookup(w, path); err != nil {
			return err
		}
		public.ServeHTTP(w, forPublicSumDB(m.traced(w), cachedOnly))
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
	_, accessErr := m.guard.AudienceOf(mod)
	w.hidePath = err != nil || accessErr != nil || m.config.Private.PrimaryMayWithhold(mod)
	if !m.config.Private.IsConfigured(mod) {
		return accessErr
	}

	if key := m.config.gosumdb(w.request.Context()); key != "" && m.config.Private.IsServed(mod) {
		err := fmt.Errorf("%s is private, and only this mirror's private checksum database can verify it; "+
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
