//go:build long

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

// With GOPROXY and GOSUMDB alone, the go command verifies private modules from git, public modules and a toolchain. It does so while the
// leader is killed, and again without any source.
func TestOwnSumDBWithTheGoCommand(t *testing.T) {
	t.Parallel()
	s, h := harness.NewCompany(t, 3), gittest.New(t)
	release := func(repo, require string) module.Version {
		m := module.Version{Path: "git.example.test/" + repo, Version: "v1.0.0"}
		h.Create(repo, gittest.Commit{Files: map[string]string{"go.mod": "module " + m.Path + "\nrequire " + require + " v1.0.0\n", "a.go": "package a\n"}, Tags: []string{m.Version}})
		return m
	}
	// The graph is a chain. While its middle is stalled, the private and public versions behind it are not in the log.
	tools := release("team/Tools", "example.com/hello")
	middle := s.Add("example.com/middle@v1.0.0\n-- go.mod --\nmodule example.com/middle\nrequire " + tools.Path + " v1.0.0\n")
	plans := release("team/plans", middle.Path)
	graph := []module.Version{plans}
	s.Source = append(s.Source, "--no-look-ahead", s.KeyFlag(),
		s.PrivateFlag("{match: git.example.test, user: mirror, password-file: "+s.Write("password", gittest.Password)+"}"))
	runWithTLS(s.PolicySite.Cluster, h.Env())
	s.WaitSigned(s.Nodes[0].Process, 0)
	token, netrc := strings.TrimSpace(s.MustRun(s.ArgsFor(s.Nodes[0], "token", "add", "laptop", "--read", "git.example.test")...)), ""
	for _, n := range s.Nodes {
		netrc += "machine " + n.Listen + " login any password " + token + "\n"
		s.WaitStatus(harness.CompanyLogin(n.Process, token), "/"+plans.Path+"/@v/list", http.StatusOK)
	}
	s.Write("netrc", netrc)

	leader := s.WaitLeader()
	sum := downloadWhileKilling(s, leader, graph, middle)
	s.WantContains(sum, plans.Path+" v1.0.0 h1:", tools.Path+" v1.0.0 h1:", s.Record(middle),
		"example.com/hello v1.0.0 h1:")
	before := leader.Process
	s.Launch(leader)
	leader.URL, leader.Client = before.URL, before.Client
	if err := leader.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
	wantSame := func(what string, l *harness.CompanyLaptop) {
		t.Helper()
		if err := l.DownloadWithToolchain(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if got := l.GoSum(); got != sum {
			t.Errorf("%s: go.sum is\n%s\nwant\n%s", what, got, sum)
		}
	}
	usual := []string{"GOSUMDB=" + s.DB.Key(), "GONOSUMDB=git.example.test"}
	wantSame("the usual set-up", s.Laptop(leader.URL, graph, usual...))

	s.WaitInSync()
	h.Stop()
	s.Upstream.Down(true) // with the public database
	for _, n := range s.Nodes {
		wantSame(n.Name+" without sources", s.Laptop(n.URL, graph))
	}
	wantSame("the usual set-up without sources", s.Laptop(leader.URL, graph, usual...))

	// A proxy in front of the mirror changes a private module. Only the own database lets the client notice.
	front := mirrortest.New()
	defer front.Close()
	gomod := s.WantStatus(harness.CompanyLogin(leader.Process, token), harness.ArtifactPath(plans, artifact.Mod), http.StatusOK)
	zip := mirrortest.Zip(plans, map[string]string{"go.mod": gomod, "a.go": "package changed\n"})
	for verifying, mod := range map[string]string{"module": gomod, "go.mod": gomod + "// changed\n"} {
		front.AddZip(plans, zip, []byte(mod), nil)
		proxy := front.URL() + "," + leader.URL
		s.WantContains(fmt.Sprint(s.Laptop(proxy, graph).Download()), plans.String(), "verifying "+verifying+": checksum mismatch", harness.CompanyName+": h1:", "SECURITY ERROR")
		if err := s.Laptop(proxy, graph, usual...).Download(); err != nil {
			t.Errorf("a changed %s with GONOSUMDB: %v", verifying, err)
		}
	}
	if n := s.UpstreamRequests("git.example.test") + s.UpstreamRequests(harness.CompanyName); n != 0 {
		t.Errorf("the public upstream got %d requests with a private name", n)
	}
}

// downloadWhileKilling runs one client for each node, and kills a node while the go.mod of stalled is fetched. It returns their go.sum.
func downloadWhileKilling(s *harness.Company, victim *harness.Node, graph []module.Version, stalled module.Version) string {
	s.T.Helper()
	others := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *harness.Node) bool { return n == victim })
	laptops := []*harness.CompanyLaptop{s.Laptop(harness.Proxies(victim, others[0], others[1]), graph), s.Laptop(others[0].URL, graph), s.Laptop(others[1].URL, graph)}
	s.Upstream.Stall(stalled, artifact.Mod, 5)
	var clients sync.WaitGroup
	errs := make([]error, len(laptops))
	for i, l := range laptops {
		clients.Go(func() { errs[i] = l.DownloadWithToolchain() })
	}
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	if err := s.Upstream.Await(ctx, harness.ArtifactPath(stalled, artifact.Mod), 1); err != nil {
		s.T.Errorf("no client reaches %s: %v", stalled, err)
	}
	victim.Kill()
	s.Upstream.Release()
	clients.Wait()
	// One go command sends all lookups to the first proxy that has the database. The next command continues from the dead node's head.
	if errs[0] != nil && strings.Contains(errs[0].Error(), victim.Listen+harness.CompanyDB) {
		errs[0] = laptops[0].DownloadWithToolchain()
	}
	for i, l := range laptops {
		if errs[i] != nil {
			s.T.Fatalf("client %d: %v", i, errs[i])
		}
		if got, want := l.GoSum(), laptops[0].GoSum(); got != want {
			s.T.Errorf("client %d: go.sum is\n%s\nwant\n%s", i, got, want)
		}
	}
	return laptops[0].GoSum()
}

// One follower of a stocked cluster gets a key. All held versions are appended and signed, without a request and without a source. Then a node
// serves them alone, without the key.
func TestOwnSumDBOfStockedCluster(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.Source = append(s.Source, s.PrivateFlag())
	s.StartNodes()
	s.WaitVoters(3)
	leader := s.WaitLeader()
	graph := []module.Version{s.AddPublic("a"), s.AddPrivate("open/a"), s.AddPublic("b"), s.AddPrivate("open/b")}
	for _, m := range graph {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			s.WaitStatus(leader.Process, harness.ArtifactPath(m, k), http.StatusOK)
		}
	}
	s.WantStatus(leader.Process, harness.CompanyDB+"/supported", http.StatusNotFound)
	s.WaitInSync()
	s.Upstream.Reset()
	s.Vault.Reset()

	followers := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *harness.Node) bool { return n == leader })
	signer, lone := followers[0], followers[1]
	signer.Kill()
	signer.Extra = []string{s.KeyFlag()}
	s.StartNodes(signer)
	s.WaitSigned(lone.Process, 4)
	if n := s.UpstreamRequests("@") + len(s.Vault.Requests()); n != 0 {
		t.Errorf("the held versions caused %d requests to their sources", n)
	}
	graph = append(graph, s.AddPublic("c"), s.AddPrivate("open/c"))
	if err := s.Laptop(leader.URL, graph).DownloadWithToolchain(); err != nil {
		t.Fatalf("new versions through a leader without the key: %v", err)
	}

	s.WaitSigned(lone.Process, 7)
	s.WaitInSync()
	s.Upstream.Down(true)
	s.Vault.Down(true)
	for _, n := range s.Nodes {
		n.Kill()
	}
	s.Launch(lone)
	s.WaitFor("answer of the lone node", func() bool {
		status, _ := harness.HTTPStatus(t.Context(), lone.URL+"/status") // /healthz answers before the data is open
		return status == http.StatusOK
	}, lone.Output)
	if err := s.Laptop(lone.URL, graph).DownloadWithToolchain(); err != nil {
		t.Errorf("a node without key, quorum and sources: %v", err)
	}
}

// The go command finds the database below every URL of the mirror.
func TestOwnSumDBBelowOtherURLs(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	const prefix = "/api/go/all"
	p := s.Start(s.KeyFlag(), s.PrivateFlag(), "--path-prefix", prefix)
	s.WaitSigned(p, 0)
	graph := []module.Version{s.AddPublic("a"), s.AddPrivate("open/a")}
	for _, path := range []string{prefix, "/cached-only", prefix + "/cached-only/"} {
		if err := s.Laptop(p.URL+path, graph).Download(); err != nil {
			t.Errorf("GOPROXY with %s: %v", path, err)
		}
	}

	graph = []module.Version{s.AddPublic("new"), s.AddPrivate("open/new")}
	for _, m := range graph {
		s.WantStatus(p, "/cached-only"+companyLookup(m), http.StatusNotFound)
		if resp, body, err := harness.CompanyGet(t.Context(), p, companyLookup(m), "Disable-Module-Fetch", "true"); err != nil || resp.StatusCode != http.StatusNotFound {
			t.Errorf("lookup of %s with Disable-Module-Fetch: %v, %s", m, err, body)
		}
	}
	if asked := fmt.Sprint(s.Upstream.Requests(), s.Vault.Requests()); strings.Contains(asked, "/new") {
		t.Errorf("a cached-only lookup reached a source: %s", asked)
	}
	if err := s.Laptop(s.Vault.URL()+","+s.Upstream.URL(), graph, "GOSUMDB="+s.Key.Verifier+" "+p.URL+harness.CompanyDB).Download(); err != nil {
		t.Errorf("other proxies, and GOSUMDB with a URL: %v", err)
	}
	s.WaitSigned(p, 4)
}
