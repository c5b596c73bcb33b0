//go:build long

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

func TestRelicensedModuleIsRefused(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	var v []module.Version
	for i, text := range []string{apacheNotice, buslTitle, buslTitle, buslTitle} {
		v = append(v, s.Add(fmt.Sprintf("example.com/m@v1.%d.0\n-- LICENSE --\n%s\n", i, text)))
	}
	unasked := s.Add("example.com/unasked@v1.0.0\n-- LICENSE --\n" + buslTitle + "\n")
	private := s.AddPrivate("lib")

	p := s.Start(s.PrivateFlag(), "--no-look-ahead")
	run := func(args ...string) string { return s.MustRun(append(args, "--data-dir", s.Data)...) }
	s.WantStatus(p, zipAt(v[0]), http.StatusOK)
	s.WantStatus(p, zipAt(v[1]), http.StatusOK)
	policy := s.Write("policy.yaml", "rules:\n- licences: [Apache-2.0]\n")

	s.Subtest("the comparison and a dry run show the change", func(*testing.T) {
		_, page := s.GetHTML(p, "/diff/example.com/m?from=v1.0.0&to=v1.1.0")
		s.WantContains(page, "changed from Apache-2.0 to BUSL-1.1")
		out, _ := s.RunWithExitCode("policy", "test", policy, "--data-dir", s.Data)
		s.WantContains(out, "v1.1.0", "licenses (BUSL-1.1)")
	})

	s.WantStatus(p, zipAt(unasked), http.StatusOK)
	run("policy", "apply", policy)

	s.Subtest("the first download is refused", func(*testing.T) {
		s.WantStatus(p, infoAt(v[2]), http.StatusOK)
		s.WantStatus(p, infoAt(v[3]), http.StatusOK)
		s.WantContains(s.WantStatus(p, zipAt(v[3]), http.StatusForbidden), "BUSL-1.1", "newest allowed version: v1.0.0")
		s.WantStatus(p, infoAt(v[3]), http.StatusOK)
		s.WantStatus(p, modAt(v[3]), http.StatusOK)
		s.WantStatus(p, "/uncompressed"+zipAt(v[2]), http.StatusForbidden)
	})

	s.Subtest("refused versions leave the list", func(t *testing.T) {
		if got := s.WantStatus(p, "/example.com/m/@v/list", http.StatusOK); got != "v1.0.0\n" {
			t.Errorf("list = %q, want only v1.0.0", got)
		}
		s.WantResponse(p, "/example.com/m/@latest", http.StatusOK, "v1.0.0")
	})

	s.Subtest("followers are offered the files that the module graph needs", func(t *testing.T) {
		entry := regexp.MustCompile(regexp.QuoteMeta(fmt.Sprintf(`%q,"Version":%q`, v[3].Path, v[3].Version)) + ".*")
		s.WantContains(entry.FindString(s.WantStatus(p, "/index?parts=1", http.StatusOK)), `"Parts":["info","mod"]`)
		if line := entry.FindString(s.WantStatus(p, "/index", http.StatusOK)); line != "" {
			t.Errorf("/index has the refused version %s, want it left out", line)
		}
	})

	s.Subtest("stored zips are read without a request", func(*testing.T) {
		waitUnlisted(s.Site, p, unasked)
	})

	s.Subtest("the inventory has each licence", func(*testing.T) {
		s.WantContains(run("list", "example.com/m"), "Apache-2.0, BUSL-1.1")
		waitSearchFinds(s.Site, p, "", "licence: BUSL-1.1")
		s.WantContains(run("list", unasked.String(), "--versions", "--licenses", "--json"), `"licenses"`, `"BUSL-1.1"`)
	})

	s.Subtest("private modules are exempt", func(*testing.T) {
		s.WantStatus(harness.CompanyLogin(p, s.AddReadToken("ci", "*")), zipAt(private), http.StatusOK)
	})

	s.Subtest("a waiver opens one version", func(t *testing.T) {
		var request api.Waiver
		out := run("waiver", "request", v[1].String(), "--reason", "a contract", "--json")
		if err := json.Unmarshal([]byte(out), &request); err != nil {
			t.Fatal(err)
		}

		run("waiver", "approve", request.ID, "--until", "7d")
		s.WantStatus(p, zipAt(v[1]), http.StatusOK)
		s.WantResponse(p, zipAt(v[2]), http.StatusForbidden, "newest allowed version: v1.1.0")
	})

	s.Subtest("a fix with a refused licence is no fix", func(*testing.T) {
		feed := s.Write("feed", advisoryFixedIn(1, v[1]))
		run("policy", "apply", s.Write("policy.yaml", "rules:\n- {advisories: "+feed+", refuse: fixable}\n"), "--replaces=2")
		s.WaitStatus(p, zipAt(v[0]), http.StatusForbidden)

		run("policy", "apply", s.Write("policy.yaml", run("policy", "show")+"- licenses: Apache-2.0\n"))
		s.WantStatus(p, zipAt(v[0]), http.StatusOK)
	})

	s.MustStop(p)
	s.WantCleanFsck()
}

// waitUnlisted waits until a node has learned that a version is refused, without requesting its zip.
func waitUnlisted(s *harness.Site, p *harness.Process, mv module.Version) {
	s.T.Helper()
	poll.WaitFor(s.T, "a list without "+mv.String(), func() bool {
		return !strings.Contains(s.WantStatus(p, "/"+mv.Path+"/@v/list", http.StatusOK), mv.Version)
	}, p.Output)
}

func TestRecommendedVersionDownloads(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start("--no-look-ahead", "--list-ttl", "1ms")
	policy := "rules: [{licenses: Apache-2.0}, {deny: example.com/denied*, versions: v1.2.0}]"
	s.MustRun("policy", "apply", s.Write("policy.yaml", policy), "--data-dir", s.Data)

	add := func(name string, minor int, licence, goMod string) module.Version {
		return s.Add(fmt.Sprintf("example.com/%s@v1.%d.0\n-- go.mod --\nmodule example.com/%[1]s\n%[4]s\n-- LICENSE --\n%[3]s\n",
			name, minor, licence, goMod))
	}
	wantRecommended := func(t *testing.T, refused, want module.Version) {
		t.Helper()
		// A search that reaches its time limit continues with the next request.
		var refusal string
		s.WaitFor("a refusal that names "+want.Version, func() bool {
			refusal = s.WantStatus(p, zipAt(refused), http.StatusForbidden)
			return strings.Contains(refusal, "newest allowed version: "+want.Version)
		}, func() string { return refusal })

		if got := s.WantStatus(p, "/"+want.Path+"/@v/list", http.StatusOK); !strings.HasSuffix(got, want.Version+"\n") {
			t.Errorf("list = %q, want it to end with %s", got, want.Version)
		}
		s.WantResponse(p, "/"+want.Path+"/@latest", http.StatusOK, want.Version)
		_, page := s.GetHTML(p, "/refused/"+refused.String())
		s.WantContains(page, "go get "+want.String())
		s.WantStatus(p, zipAt(want), http.StatusOK)
	}

	var v []module.Version
	for i := range 30 {
		v = append(v, add("m", i, map[bool]string{true: apacheNotice, false: buslTitle}[i <= 9], ""))
	}

	s.Subtest("after many relicensed releases", func(t *testing.T) {
		wantRecommended(t, v[29], v[9])
		_, page := s.GetHTML(p, "/modules/"+v[9].String())
		s.WantContains(page, `newer version: <a href="/modules/`+v[29].String()) // marked as refused

		s.WantStatus(p, "/cached-only"+zipAt(v[26]), http.StatusNotFound) // the search skips it
	})

	s.Subtest("after another one", func(t *testing.T) {
		add("m", 30, buslTitle, "")
		s.WaitFor("a refusal of the new release", func() bool {
			s.WantResponse(p, "/example.com/m/@latest", http.StatusOK, v[9].Version)
			status, _ := s.Get(p, "/cached-only/example.com/m/@v/v1.30.0.zip")
			return status == http.StatusForbidden
		}, p.Output)
		wantRecommended(t, v[29], v[9])
	})

	s.Subtest("after a return to the old licence", func(t *testing.T) {
		add("back", 0, apacheNotice, "")
		refused := add("back", 1, buslTitle, "")
		wantRecommended(t, refused, add("back", 2, apacheNotice, ""))
	})

	s.Subtest("without a version that a refused one retracts", func(t *testing.T) {
		want := add("retracts", 0, apacheNotice, "")
		add("retracts", 1, apacheNotice, "")
		wantRecommended(t, add("retracts", 2, buslTitle, "retract v1.1.0"), want)
	})

	s.Subtest("in the refusal by another rule", func(t *testing.T) {
		want := add("denied", 0, apacheNotice, "")
		add("denied", 1, buslTitle, "")
		wantRecommended(t, add("denied", 2, apacheNotice, ""), want)
	})

	s.Subtest("in place of a version whose zip is gone", func(t *testing.T) {
		want := add("denied-gone", 0, apacheNotice, "")
		s.Upstream.Status(zipAt(add("denied-gone", 1, apacheNotice, "")), http.StatusGone, "gone")
		refused := add("denied-gone", 2, apacheNotice, "")
		s.WantResponse(p, zipAt(refused), http.StatusForbidden, "newest allowed version: "+want.Version)
	})
}

func TestClusterSharesLicencesAndEvents(t *testing.T) {
	t.Parallel()
	events := make(chan string, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), `"event":"advisory`) {
			events <- string(body)
		}
	}))
	defer receiver.Close()

	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	waitEvent := func(parts ...string) {
		t.Helper()
		select {
		case event := <-events:
			s.WantContains(event, parts...)
		case <-time.After(time.Minute):
			t.Fatalf("got no event, want %q", parts)
		}
	}

	first := s.Add("example.com/m@v1.0.0\n-- LICENSE --\n" + apacheNotice + "\n")
	second := s.Add("example.com/m@v1.1.0\n-- LICENSE --\n" + apacheNotice + "\n")
	busl := s.Add("example.com/busl@v1.0.0\n-- LICENSE --\n" + buslTitle + "\n")
	for _, n := range s.Nodes {
		s.LaunchWith(n, append(s.Args(n), "--no-look-ahead", "--refusals-to", receiver.URL)...)
	}
	for _, n := range s.Nodes {
		if err := n.WaitReady(time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	s.WaitView(s.Nodes[0], "newest level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	leader := s.WaitLeader()
	follower := s.Nodes[(slices.Index(s.Nodes, leader)+1)%len(s.Nodes)]

	feed := s.Write("feed", `{"id": "MAL-1", "database_specific": {"severity": "CRITICAL"},
		"affected": [{"package": {"name": "example.com/m"}}]}`)
	policy := s.Write("policy.yaml", "rules:\n- licenses: Apache-2.0\n- {advisories: "+feed+", refuse: none}\n")
	s.WantStatus(follower.Process, zipAt(first), http.StatusOK)
	s.MustRun(s.ArgsFor(leader, "policy", "apply", policy)...)
	waitEvent(`"advisory summary"`, `"maliciousCount":1`, `"clients":["127.0.0.1"]`)

	s.WantStatus(follower.Process, infoAt(busl), http.StatusOK)
	s.WantStatus(leader.Process, zipAt(busl), http.StatusForbidden)
	waitUnlisted(s.Site, follower.Process, busl)

	waitLogContains(t, follower.Process, "advisory feed updated")
	s.WantContains(s.MustRun(s.ArgsFor(follower, "affected")...), "SEVERITY", "critical")
	_, page := s.GetHTML(follower.Process, "/modules/"+first.String())
	s.WantContains(page, "critical severity")

	token := strings.TrimSpace(s.MustRun(s.ArgsFor(leader, "token", "add", "all", "--read=*")...))
	s.WaitFor("the advisory on the dashboard", func() bool {
		_, page = s.GetHTML(harness.CompanyLogin(follower.Process, token), "/health")
		return strings.Contains(page, "MAL-1 · malware · 1 client")
	}, func() string { return page })
	if _, page = s.GetHTML(follower.Process, "/health"); strings.Contains(page, "MAL-1") {
		t.Error("the dashboard shows the advisory without a login, want it hidden")
	}

	// The next leader reports only the second version.
	s.WantStatus(follower.Process, zipAt(second), http.StatusOK)
	s.MustStop(leader.Process)
	waitEvent(`"versions":[{"version":"v1.1.0"}]`)
	s.WantResponse(follower.Process, "/metrics", http.StatusOK, `modmirror_problems{kind="malware-fetched"} 1`)
}

// Each route gets its own module, so that it is the first to open the zip.
func TestUncommittedZipIsNotServedUnread(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start("--async-commit", "--no-look-ahead")
	s.MustRun("policy", "apply", s.Write("policy.yaml", "rules: [{licenses: Apache-2.0}]"), "--data-dir", s.Data)

	for i, prefix := range []string{"", "/uncompressed"} {
		refused := s.Add(fmt.Sprintf("example.com/refused%d@v1.0.0\n-- LICENSE --\n%s\n", i, buslTitle))
		s.WantResponse(p, prefix+zipAt(refused), http.StatusForbidden, "BUSL-1.1")
		s.WantResponse(p, "/cached-only"+zipAt(refused), http.StatusForbidden, "BUSL-1.1")

		allowed := s.Add(fmt.Sprintf("example.com/allowed%d@v1.0.0\n-- LICENSE --\n%s\n", i, apacheNotice))
		s.WantStatus(p, prefix+zipAt(allowed), http.StatusOK)
	}
}
