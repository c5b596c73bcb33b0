package mirror_test

import (
	"context"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store"
)

// untouchable is an Upstream that fails the test if it is asked.
type untouchable struct{ t *testing.T }

func (u untouchable) Open(m module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(_ context.Context, k artifact.Kind, _ *artifact.Resume,
		_ artifact.AcceptFunc) error {
		u.t.Errorf("the upstream was asked for %s %s", m, k)
		return artifact.ErrUnavailable
	})
}

func (u untouchable) Ask(_ context.Context, q artifact.Question) (artifact.Reply, error) {
	u.t.Errorf("the upstream was asked for %s", q.Module)
	return artifact.Reply{}, artifact.ErrUnavailable
}

// With "Disable-Module-Fetch: true", any path gets an expected status and a well-formed error, and
// no source is asked.
func FuzzServeHTTP(f *testing.F) {
	for _, path := range []string{
		"/", "/healthz", "/readyz", "/status", "/metrics", "/prove/example.com/m@v1.0.0", "/sumdb/x/latest", "/sumdb//x", "/example.com/m/@v/list",
		"/cached-only/example.com/m/@latest", "/example.com/m/@v/v1.0.0.zip", "/example.com/m/@v/main.info", "/example.com/%2e%2e/@v/list", "/127.1/x/@v/list",
		"/example.com/!secret/@v/list", "/%00", "//", "*", "/example.com/m/@v/v1.0.0.info?x=1", "/example.com/m/@v/v1.0.0.mod%0a",
	} {
		f.Add("GET", path)
		f.Add("HEAD", path)
	}
	f.Add("POST", "/")
	up := &untouchable{}
	store, err := store.Open(f.TempDir())
	if err != nil {
		f.Fatal(err)
	}
	defer store.Close()
	index := fetchtest.NewMemIndex()
	prove := func(context.Context, module.Version) (any, error) { return nil, fs.ErrNotExist }
	m := rig.NewSite(f, rig.Setup{Prove: prove, Config: fetchtest.Config{Index: index, Store: store, Upstream: up, Checksums: &fetchtest.Checksums{},
		Private: private.Refused("example.com/Secret")}})
	known := []int{200, 400, 403, 404, 405}
	f.Fuzz(func(t *testing.T, method, raw string) {
		up.t = t
		u, err := url.ParseRequestURI(raw)
		if err != nil {
			return // net/http answers these itself
		}
		r := (&http.Request{Method: method, URL: u, Host: "mirror.example", Header: http.Header{"Disable-Module-Fetch": {"true"}}}).WithContext(t.Context())
		w := httptest.NewRecorder()
		m.ServeHTTP(w, r)
		resp := w.Result()
		if !slices.Contains(known, resp.StatusCode) {
			t.Errorf("%q %q = %d %q", method, raw, resp.StatusCode, w.Body)
		}
		if resp.StatusCode >= 400 {
			rig.CheckErrorBody(t, raw, resp, w.Body.String(), method)
		}
		if strings.Contains(strings.ToLower(w.Body.String()), "example.com/secret") && !strings.Contains(w.Body.String(), "private") {
			t.Errorf("%q tells of a private module: %q", raw, w.Body)
		}
		if !index.Empty() {
			t.Fatalf("%q %q published something", method, raw)
		}
	})
}
