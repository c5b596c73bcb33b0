//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"modmirror/cmd/e2e/harness"
)

func TestReloadAtOneNodeBringsAdvisoryToAll(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	lib := s.AddPublic("lib")

	const advisory = `{"id":%q,"affected":[{"package":{"ecosystem":"Go","name":%q},"versions":["1.0.0"]}]}`
	var text atomic.Value
	text.Store(fmt.Sprintf(advisory, "MAL-2026-1", "example.com/other"))
	feed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text.Load()) }))
	defer feed.Close()

	s.StartNodes()
	first := s.Nodes[0]
	s.Write("policy.yaml", "rules: [{advisories: '"+feed.URL+"', refuse: malicious}]")
	s.MustRun("policy", "apply", filepath.Join(s.Dir, "policy.yaml"), "--data-dir", first.Dir)
	for _, n := range s.Nodes {
		show := func() string { return s.MustRun("policy", "show", "--json", "--data-dir", n.Dir) }
		s.WaitFor("the first copy at "+n.Name, func() bool { return strings.Contains(show(), `"checked"`) }, show)
		s.WaitStatus(n.Process, zipAt(lib), http.StatusOK)
	}

	text.Store(fmt.Sprint(text.Load(), fmt.Sprintf(advisory, "MAL-2026-2", lib.Path)))
	s.MustRun("reload", "--data-dir", first.Dir)
	for _, n := range s.Nodes {
		s.WaitStatus(n.Process, zipAt(lib), http.StatusForbidden)
	}
}

func TestNewUpstreamTokenNeedsNoRestart(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	before, after := s.AddPublic("before"), s.AddPublic("after")

	target, err := url.Parse(s.Upstream.URL())
	if err != nil {
		t.Fatal(err)
	}
	var valid atomic.Value
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != valid.Load() {
			http.Error(w, "log in", http.StatusUnauthorized)
			return
		}
		httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
	}))
	defer gateway.Close()

	renew := func(token string) {
		s.Write("upstream.token", token+"\n")
		valid.Store("Bearer " + token)
	}
	renew("first")
	p := s.Start("--upstream", gateway.URL, "--upstream-token-file", filepath.Join(s.Dir, "upstream.token"))
	s.WantStatus(p, zipAt(before), http.StatusOK)

	renew("second")
	s.WantStatus(p, zipAt(after), http.StatusOK)
}
