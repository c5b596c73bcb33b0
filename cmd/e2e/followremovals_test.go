//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

func TestFollowerObeysRemovals(t *testing.T) {
	t.Parallel()
	for name, hasOtherUpstream := range map[string]bool{"the source is the upstream": false, "another upstream": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testFollowerObeysRemovals(t, hasOtherUpstream)
		})
	}
}

func testFollowerObeysRemovals(t *testing.T, hasOtherUpstream bool) {
	s := harness.NewCompany(t, 0)
	versions := []module.Version{s.AddPublic("lib"), s.AddPrivate("open/lib")}
	source := s.Start(s.PrivateFlag())
	for _, m := range versions {
		s.WantStatus(source, zipAt(m), http.StatusOK)
	}

	c := newCopy(s.Site, source.URL)
	atFollower := func(args ...string) string {
		return s.MustRun(append(args, "--data-dir", filepath.Join(c.dir, "data"))...)
	}
	entries := fmt.Sprintf("private: [{match: %s, upstream: %q, read: anyone}]", harness.CompanyHost, source.URL)
	flags := []string{"--malware-recheck=1s", "--malware-recheck-rate=600", "--config", s.Write("follower.yaml", entries)}
	if hasOtherUpstream {
		flags = append(flags, "--upstream", s.Upstream.URL())
	}
	follower := c.start(flags...)
	site := &branchOffice{Company: s, dir: filepath.Join(s.Dir, "edge"),
		token: s.Write("edge-token", atFollower("token", "add", "site", "--edge", "--read", "*"))}
	edge := site.waitReady(site.launch("--edge", follower.URL, "--cache-size", "1MB"))

	waitEverywhere := func(status int) {
		t.Helper()
		for _, p := range []*harness.Process{follower, edge} {
			for _, m := range versions {
				s.WaitStatus(p, zipAt(m), status)
			}
		}
	}
	removeAtSource := func(more ...string) {
		for _, m := range versions {
			s.MustRun(append([]string{"remove", m.String(), "--reason", "wrong licence", "--data-dir", s.Data}, more...)...)
		}
	}
	waitEverywhere(http.StatusOK)

	removeAtSource("--yes")
	waitEverywhere(http.StatusForbidden)
	for _, p := range []*harness.Process{follower, edge} {
		for _, m := range versions {
			resp, body, err := harness.CompanyGet(t.Context(), p, zipAt(m))
			if err != nil {
				t.Fatal(err)
			}
			s.WantContains(string(body), "the upstream mirror has removed it: wrong licence")
			s.WantContains(resp.Header.Get(artifact.CodeHeader), "removed") // for a follower of this one
			if _, list := s.Get(p, "/cached-only/"+m.Path+"/@v/list"); strings.Contains(list, m.Version+"\n") {
				t.Errorf("the list of %s has the removed version", m.Path)
			}
		}
		s.WantContains(s.WantStatus(p, "/metrics", http.StatusOK), "\nmodmirror_malware_blocks 0\n", "\nmodmirror_malware_new_blocks 0\n")
	}
	s.WantContains(atFollower("blocks"), versions[0].String()+" ", versions[1].String()+" ")
	if out := atFollower("cluster", "status") + atFollower("affected", "upstream-block"); strings.Contains(out, "malware") {
		t.Errorf("the removal counts as malware:\n%s", out)
	}

	// The source has erased its zips, so the follower must have kept them.
	const waiver = "{module: %s, rule: upstream-block, owner: me, reason: needed, until: 2199-01-01}"
	waivers := fmt.Sprintf("rules: []\nwaivers: ["+waiver+", "+waiver+"]", versions[0].Path, versions[1].Path)
	atFollower("policy", "apply", s.Write("policy.yaml", waivers))
	waitEverywhere(http.StatusOK)
	atFollower("policy", "apply", s.Write("policy.yaml", "rules: []"))
	waitEverywhere(http.StatusForbidden)

	removeAtSource("--undo")
	waitEverywhere(http.StatusOK)
	s.WaitFor("the audit entries", func() bool {
		audit := atFollower("cluster", "audit")
		return strings.Contains(audit, "lift block: "+versions[0].String()) && strings.Contains(audit, "lift block: "+versions[1].String())
	}, follower.Output)
	if n := s.UpstreamRequests(harness.CompanyHost); n != 0 {
		t.Errorf("the public upstream got %d requests for the private module", n)
	}
}

// The follower reaches the checksum database's own host only through the HTTP proxy of this test.
func TestFollowerAsksOnlyItsSourceForChecksums(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	public, private := s.AddPublic("lib"), s.AddPrivate(secretWord)
	source := s.Start(s.PrivateFlag())

	var direct atomic.Int32
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		direct.Add(1)
		http.Error(w, "no way out", http.StatusForbidden)
	}))
	defer proxy.Close()

	follower, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "follower.log"), append(s.Env(), "HTTPS_PROXY="+proxy.URL),
		[]string{"--data-dir", filepath.Join(s.Dir, "follower"), "--drain-delay", "0s", "--sumdb", s.DB.Key(), "--follow", source.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer follower.Kill()

	name, _, _ := strings.Cut(s.DB.Key(), "+")
	s.WantStatus(follower, "/sumdb/"+name+"/lookup/"+public.String(), http.StatusOK)
	if status, _ := s.Get(follower, "/sumdb/"+name+"/lookup/"+private.String()); status == http.StatusOK {
		t.Errorf("the lookup of %s has succeeded", private)
	}
	if n := direct.Load(); n != 0 {
		t.Errorf("the follower has contacted the checksum database itself %d times", n)
	}
}
