package main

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

	"modmirror/mirror/artifact"
	"modmirror/mirror/git/gittest"
	"modmirror/mirror/mirrortest"
)

// With GOPROXY and GOSUMDB alone, the go command verifies private modules from git, public modules and a toolchain. It does so while the
// leader is killed, and again without any source.
func TestOwnSumDBWithTheGoCommand(t *testing.T) {
	t.Parallel()
	s, h := newCompanySite(t, 3), gittest.New(t)
	release := func(repo, require string) module.Version {
		m := module.Version{Path: "git.example.test/" + repo, Version: "v1.0.0"}
		h.Create(repo, gittest.Commit{Files: map[string]string{"go.mod": "module " + m.Path + "\nrequire " + require + " v1.0.0\n", "a.go": "package a\n"}, Tags: []string{m.Version}})
		return m
	}
	// The graph is a chain. While its middle is stalled, the private and public versions behind it are not in the log.
	tools := release("team/Tools", "example.com/hello")
	middle := s.add("example.com/middle@v1.0.0\n-- go.mod --\nmodule example.com/middle\nrequire " + tools.Path + " v1.0.0\n")
	plans := release("team/plans", middle.Path)
	graph := []module.Version{plans}
	s.source = append(s.source, "--no-look-ahead", s.keyFlag(),
		s.privateFlag("{match: git.example.test, user: mirror, password-file: "+s.write("password", gittest.Password)+"}"))
	s.runWithTLS(h.Env())
	s.awaitSigned(s.nodes[0].process, 0)
	token, netrc := strings.TrimSpace(s.does(s.at(s.nodes[0], "token", "add", "laptop", "--read", "git.example.test")...)), ""
	for _, n := range s.nodes {
		netrc += "machine " + n.listen + " login any password " + token + "\n"
		s.becomes(companyLogin(n.process, token), "/"+plans.Path+"/@v/list", http.StatusOK)
	}
	s.write("netrc", netrc)

	leader := s.leader()
	sum := s.downloadWhileKilling(leader, graph, middle)
	s.has(sum, plans.Path+" v1.0.0 h1:", tools.Path+" v1.0.0 h1:", s.record(middle), "example.com/hello v1.0.0 h1:")
	before := leader.process
	s.launch(leader)
	leader.url, leader.client = before.url, before.client
	if err := leader.waitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
	wantSame := func(what string, l *companyLaptop) {
		t.Helper()
		if err := l.downloadWithToolchain(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if got := l.goSum(); got != sum {
			t.Errorf("%s: go.sum is\n%s\nwant\n%s", what, got, sum)
		}
	}
	usual := []string{"GOSUMDB=" + s.db.Key(), "GONOSUMDB=git.example.test"}
	wantSame("the usual set-up", s.laptop(leader.url, graph, usual...))

	s.allSame()
	h.Stop()
	s.up.Down(true) // with the public database
	for _, n := range s.nodes {
		wantSame(n.name+" without sources", s.laptop(n.url, graph))
	}
	wantSame("the usual set-up without sources", s.laptop(leader.url, graph, usual...))

	// A proxy in front of the mirror changes a private module. Only the own database lets the client notice.
	front := mirrortest.New()
	defer front.Close()
	gomod := s.want(companyLogin(leader.process, token), artifactPath(plans, artifact.Mod), http.StatusOK)
	zip := mirrortest.Zip(plans, map[string]string{"go.mod": gomod, "a.go": "package changed\n"})
	for verifying, mod := range map[string]string{"module": gomod, "go.mod": gomod + "// changed\n"} {
		front.AddZip(plans, zip, []byte(mod), nil)
		proxy := front.URL() + "," + leader.url
		s.has(fmt.Sprint(s.laptop(proxy, graph).download()), plans.String(), "verifying "+verifying+": checksum mismatch", companyName+": h1:", "SECURITY ERROR")
		if err := s.laptop(proxy, graph, usual...).download(); err != nil {
			t.Errorf("a changed %s with GONOSUMDB: %v", verifying, err)
		}
	}
	if n := s.asked("git.example.test") + s.asked(companyName); n != 0 {
		t.Errorf("the public upstream got %d requests with a private name", n)
	}
}

// downloadWhileKilling runs one client for each node, and kills a node while the go.mod of stalled is fetched. It returns their go.sum.
func (s *companySite) downloadWhileKilling(victim *clusterNode, graph []module.Version, stalled module.Version) string {
	s.t.Helper()
	others := slices.DeleteFunc(slices.Clone(s.nodes), func(n *clusterNode) bool { return n == victim })
	laptops := []*companyLaptop{s.laptop(proxies(victim, others[0], others[1]), graph), s.laptop(others[0].url, graph), s.laptop(others[1].url, graph)}
	s.up.Stall(stalled, artifact.Mod, 5)
	var clients sync.WaitGroup
	errs := make([]error, len(laptops))
	for i, l := range laptops {
		clients.Go(func() { errs[i] = l.downloadWithToolchain() })
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	if err := s.up.Await(ctx, artifactPath(stalled, artifact.Mod), 1); err != nil {
		s.t.Errorf("no client reaches %s: %v", stalled, err)
	}
	victim.kill()
	s.up.Release()
	clients.Wait()
	// One go command sends all lookups to the first proxy that has the database. The next command continues from the dead node's head.
	if errs[0] != nil && strings.Contains(errs[0].Error(), victim.listen+companyDB) {
		errs[0] = laptops[0].downloadWithToolchain()
	}
	for i, l := range laptops {
		if errs[i] != nil {
			s.t.Fatalf("client %d: %v", i, errs[i])
		}
		if got, want := l.goSum(), laptops[0].goSum(); got != want {
			s.t.Errorf("client %d: go.sum is\n%s\nwant\n%s", i, got, want)
		}
	}
	return laptops[0].goSum()
}

// One follower of a stocked cluster gets a key. All held versions are appended and signed, without a request and without a source. Then a node
// serves them alone, without the key.
func TestOwnSumDBOfStockedCluster(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 3)
	s.source = append(s.source, s.privateFlag())
	s.run()
	s.voters(3)
	leader := s.leader()
	graph := []module.Version{s.addPublic("a"), s.addPrivate("open/a"), s.addPublic("b"), s.addPrivate("open/b")}
	for _, m := range graph {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			s.becomes(leader.process, artifactPath(m, k), http.StatusOK)
		}
	}
	s.want(leader.process, companyDB+"/supported", http.StatusNotFound)
	s.allSame()
	s.up.Reset()
	s.vault.Reset()

	followers := slices.DeleteFunc(slices.Clone(s.nodes), func(n *clusterNode) bool { return n == leader })
	signer, lone := followers[0], followers[1]
	signer.kill()
	signer.extra = []string{s.keyFlag()}
	s.run(signer)
	s.awaitSigned(lone.process, 4)
	if n := s.asked("@") + len(s.vault.Requests()); n != 0 {
		t.Errorf("the held versions caused %d requests to their sources", n)
	}
	graph = append(graph, s.addPublic("c"), s.addPrivate("open/c"))
	if err := s.laptop(leader.url, graph).downloadWithToolchain(); err != nil {
		t.Fatalf("new versions through a leader without the key: %v", err)
	}

	s.awaitSigned(lone.process, 7)
	s.allSame()
	s.up.Down(true)
	s.vault.Down(true)
	for _, n := range s.nodes {
		n.kill()
	}
	s.launch(lone)
	s.await("answer of the lone node", func() bool {
		status, _ := httpStatus(t.Context(), lone.url+"/healthz")
		return status == http.StatusOK
	}, lone.output)
	if err := s.laptop(lone.url, graph).downloadWithToolchain(); err != nil {
		t.Errorf("a node without key, quorum and sources: %v", err)
	}
}

// The go command finds the database below every URL of the mirror.
func TestOwnSumDBBelowOtherURLs(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	const prefix = "/api/go/all"
	p := s.start(s.keyFlag(), s.privateFlag(), "--path-prefix", prefix)
	s.awaitSigned(p, 0)
	graph := []module.Version{s.addPublic("a"), s.addPrivate("open/a")}
	for _, path := range []string{prefix, "/cached-only", prefix + "/cached-only/"} {
		if err := s.laptop(p.url+path, graph).download(); err != nil {
			t.Errorf("GOPROXY with %s: %v", path, err)
		}
	}

	graph = []module.Version{s.addPublic("new"), s.addPrivate("open/new")}
	for _, m := range graph {
		s.want(p, "/cached-only"+companyLookup(m), http.StatusNotFound)
		if resp, body, err := companyGet(t.Context(), p, companyLookup(m), "Disable-Module-Fetch", "true"); err != nil || resp.StatusCode != http.StatusNotFound {
			t.Errorf("lookup of %s with Disable-Module-Fetch: %v, %s", m, err, body)
		}
	}
	if asked := fmt.Sprint(s.up.Requests(), s.vault.Requests()); strings.Contains(asked, "/new") {
		t.Errorf("a cached-only lookup reached a source: %s", asked)
	}
	if err := s.laptop(s.vault.URL()+","+s.up.URL(), graph, "GOSUMDB="+s.key.Verifier+" "+p.url+companyDB).download(); err != nil {
		t.Errorf("other proxies, and GOSUMDB with a URL: %v", err)
	}
	s.awaitSigned(p, 4)
}
