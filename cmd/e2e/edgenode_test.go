//go:build long

package e2e

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

func (o *branchOffice) linkRequests(path string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.asked[path]
}

// downloadWithGo downloads and verifies modules with the go command, which sends tokens over HTTPS
// only.
func (o *branchOffice) downloadWithGo(p *harness.Process, token string,
	require ...module.Version) *harness.CompanyLaptop {
	o.T.Helper()
	u, _ := url.Parse(p.URL)
	front := httptest.NewTLSServer(quietProxy(func() *url.URL { return u }))
	o.T.Cleanup(front.Close)
	o.Write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})))
	l := o.Laptop(strings.Replace(front.URL, "://", "://any:"+token+"@", 1), require,
		"GOSUMDB="+o.DB.Key(), "GONOSUMDB="+harness.CompanyHost)
	if err := l.Download(); err != nil {
		o.T.Fatalf("%v\n%s", err, p.Output())
	}
	return l
}

func (o *branchOffice) status(p *harness.Process) (s api.Status) {
	o.T.Helper()
	if err := json.Unmarshal([]byte(o.WantStatus(p, "/status", http.StatusOK)), &s); err != nil {
		o.T.Fatal(err)
	}
	return s
}

func (o *branchOffice) hasZip(m module.Version, from *mirrortest.Upstream) bool {
	digest := artifact.RefOf(from.Artifact(m, artifact.Zip)).Digest.String()
	_, err := os.Stat(filepath.Join(o.dir, "blobs", "sha256", digest[:2], digest))
	return err == nil
}

// The main road: a build with a private module, rules that arrive, and the same build after the link
// is cut and the edge has restarted.
func TestEdgeServesAndObeys(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	public, secret, denied, removed := o.AddPublic("lib"), o.AddPrivate("lib"), o.AddPrivate("denied"), o.AddPublic("removed")
	token := o.AddReadToken("ci", harness.CompanyHost)
	edge := o.startEdge()
	ci := harness.CompanyLogin(edge, token)

	sums := o.downloadWithGo(edge, token, public, secret).GoSum()
	o.WantContains(sums, o.Record(public), o.Record(secret))
	o.WantResponse(edge, zipAt(secret), http.StatusUnauthorized, "modmirror login")
	o.WantStatus(harness.CompanyLogin(edge, o.AddReadToken("other", "other.example")), zipAt(secret),
		http.StatusForbidden)
	o.WantStatus(edge, "/example.com/none/@v/list", http.StatusNotFound)
	o.WantStatus(ci, "/"+secret.Path+"/@v/v1.9.9.zip", http.StatusNotFound)
	poll.WaitFor(t, "the ledger row at the centre", func() bool {
		out, _ := o.Site.RunWithExitCode("who", secret.String(), "--data-dir", o.Data)
		return strings.Contains(out, "ci") && strings.Contains(out, "office")
	})

	o.WantStatus(edge, zipAt(removed), http.StatusOK)
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", fmt.Sprintf(
		"rules: [{deny: %s, reason: broken}, {hold: example.com/young, for: 7d, reason: too new}]", denied.Path)))
	o.runAtCentre("remove", removed.String(), "--reason", "licence")
	o.WaitStatus(edge, zipAt(removed), http.StatusForbidden)
	poll.WaitFor(t, "the erasure of the removed zip", func() bool { return !o.hasZip(removed, o.Upstream) })
	o.WantResponse(ci, zipAt(denied), http.StatusForbidden, "reason: broken")
	o.WantStatus(ci, modAt(denied), http.StatusOK) // builds with a newer version need it
	held := o.WantResponse(edge, zipAt(o.AddPublic("young")), http.StatusForbidden, "\nreason: too new\n")
	o.WantContains(held, "\nallowed from: ", "/refused/example.com/young")

	o.cut()
	o.MustStop(edge)
	edge = o.startEdge()
	ci = harness.CompanyLogin(edge, token)
	laptop := o.downloadWithGo(edge, token, public, secret)
	for _, m := range []module.Version{public, secret} {
		if err := laptop.Run("get "+m.Path+"@latest", ""); err != nil {
			t.Error(err)
		}
		o.WantResponse(ci, "/"+m.Path+"/@latest", http.StatusOK, m.Version)
		if n := o.linkRequests(zipAt(m)); n != 1 {
			t.Errorf("the zip of %s has crossed the link %d times", m, n)
		}
	}
	o.WantStatus(edge, zipAt(removed), http.StatusForbidden)
	o.WantStatus(edge, zipAt(o.AddPublic("new")), http.StatusServiceUnavailable)
	o.WantStatus(ci, zipAt(o.AddPrivate("new")), http.StatusServiceUnavailable)
	o.WantResponse(edge, "/readyz?writes", http.StatusServiceUnavailable, "the link to the primary mirror is failing")
	o.WantResponse(edge, "/metrics", http.StatusOK, "\nmodmirror_centre_current 0\n")
	o.WantResponse(edge, "/metrics", http.StatusOK, "\nmodmirror_problems{kind=\"centre\"} 1\n")
	o.WantContains(o.MustRun("status", "--data-dir", o.dir), o.link.URL+": its last known rules are in force")
	o.connect()
	o.WaitStatus(edge, "/readyz?writes", http.StatusOK)
}

func TestEdgeRights(t *testing.T) {
	t.Parallel()
	const team, other = harness.CompanyHost + "/team", harness.CompanyHost + "/other"
	o := newBranchOffice(t, team+","+other)
	kept, lost, beyond, open := o.AddPrivate("team/lib"), o.AddPrivate("other/lib"), o.AddPrivate("hr/lib"), o.AddPrivate("open/lib")
	moved := module.Version{Path: team + "/moved", Version: "v1.0.0"}
	mod := "module " + moved.Path + "\n"
	o.Vault.AddZip(moved, mirrortest.Zip(moved, map[string]string{"go.mod": mod}), []byte(mod),
		[]byte(`{"Version":"v1.0.0","Origin":{"ReadAs":"`+other+`/moved"}}`))
	allToken, teamToken := o.AddReadToken("all", harness.CompanyHost), o.AddReadToken("team", team)
	edge := o.startEdge()
	all, member := harness.CompanyLogin(edge, allToken), harness.CompanyLogin(edge, teamToken)

	o.WantResponse(member, modAt(moved), http.StatusForbidden, "leads to another repository")
	for _, m := range []module.Version{kept, lost, open, moved} {
		o.WantStatus(all, zipAt(m), http.StatusOK)
	}
	o.WantResponse(member, zipAt(moved), http.StatusForbidden, "leads to another repository")
	o.WantResponse(all, zipAt(beyond), http.StatusForbidden, "GOPROXY="+o.link.URL)
	o.WantStatus(edge, zipAt(open), http.StatusOK)

	o.newToken("smaller", team)
	o.WaitStatus(all, zipAt(lost), http.StatusForbidden)
	o.WantStatus(all, modAt(lost), http.StatusForbidden)
	o.WantStatus(all, zipAt(moved), http.StatusForbidden)
	poll.WaitFor(t, "the deletion of the zips beyond the right", func() bool { return !o.hasZip(lost, o.Vault) && !o.hasZip(moved, o.Vault) })
	if !o.hasZip(kept, o.Vault) || !o.hasZip(open, o.Vault) {
		t.Error("the edge has dropped a zip that it may hold")
	}

	o.runAtCentre("token", "revoke", "office") // no edge would confirm a change with this token
	o.runAtCentre("token", "revoke", "team")
	o.WantStatus(member, zipAt(kept), http.StatusUnauthorized)
	o.runAtCentre("token", "revoke", "smaller")
	o.WaitStatus(edge, zipAt(open), http.StatusServiceUnavailable)
	o.WantResponse(all, zipAt(kept), http.StatusServiceUnavailable, "the token of this edge")
	o.WantResponse(edge, "/metrics", http.StatusOK, "\nmodmirror_centre_revoked 1\n")
}

// The edge has no rules at first, then those of a centre that requires a login, and then those of a
// centre that was restored.
func TestEdgeFollowsItsCentre(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	lib, secret, token := o.AddPublic("lib"), o.AddPrivate("lib"), o.AddReadToken("ci", harness.CompanyHost)
	backup := filepath.Join(o.Dir, "backup")
	o.runAtCentre("backup", backup)
	o.cut()
	edge := o.launch("--edge", o.link.URL, "--cache-size", "1MB")
	poll.WaitFor(t, "the reason for the wait", func() bool {
		code, body, _ := harness.Fetch(edge.URL + modAt(lib))
		return code == http.StatusServiceUnavailable && strings.Contains(string(body), "until it has the rules")
	})
	o.WantStatus(edge, "/healthz", http.StatusOK)
	o.WantStatus(edge, "/readyz", http.StatusServiceUnavailable)

	o.MustStop(o.centre)
	o.startCentre("--require-login")
	ci := harness.CompanyLogin(o.waitReady(edge), token)
	o.WantStatus(ci, zipAt(lib), http.StatusOK)
	o.WantStatus(ci, zipAt(secret), http.StatusOK)
	o.WantStatus(edge, zipAt(lib), http.StatusUnauthorized)
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: [{deny: example.com/lib}]"))
	o.WaitStatus(ci, zipAt(lib), http.StatusForbidden)

	o.MustStop(o.centre)
	o.Data = filepath.Join(o.Dir, "restored")
	o.runAtCentre("restore", backup, "--sumdb", o.DB.Key())
	o.startCentre()
	o.WaitStatus(edge, zipAt(lib), http.StatusOK)
	o.WantStatus(ci, zipAt(secret), http.StatusOK)
	o.WantStatus(ci, zipAt(o.AddPrivate("later")), http.StatusOK)
}

func TestEdgeKeepsItsSize(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	add := func(path, version string, size int) module.Version {
		m, data := module.Version{Path: path, Version: version}, make([]byte, size)
		rand.NewChaCha8([32]byte{}).Read(data)
		mod := "module " + path + "\n"
		o.Upstream.AddZip(m, mirrortest.Zip(m, map[string]string{"go.mod": mod, "data": string(data)}), []byte(mod), nil)
		zipSum, modSum := o.Upstream.Sums(m)
		o.DB.Add(m, zipSum, modSum)
		return m
	}
	edge := o.startEdge("--list-ttl", "1ms")
	older, newer := add("example.com/two", "v1.0.0", 300_000), add("example.com/two", "v1.1.0", 300_000)
	for _, m := range []module.Version{older, newer} {
		o.WantStatus(edge, modAt(m), http.StatusOK)
		o.WantStatus(edge, zipAt(m), http.StatusOK)
	}
	var g sync.WaitGroup
	for i := range 10 {
		m := add(fmt.Sprint("example.com/m", i), "v1.0.0", 300_000)
		g.Go(func() {
			for range 2 {
				if code, body, err := harness.Fetch(edge.URL + zipAt(m)); code != http.StatusOK || len(body) < 300_000 {
					t.Errorf("%s: %d %.200q, %v", m, code, body, err)
				}
			}
		})
	}
	g.Wait()
	o.WantResponse(edge, zipAt(add("example.com/large", "v1.0.0", 1_100_000)), http.StatusServiceUnavailable, "larger than this edge's --cache-size")
	var stored int64
	for _, file := range harness.StoredBlobs(t, o.dir) {
		if info, err := os.Stat(file); err == nil {
			stored += info.Size()
		}
	}
	if s := o.status(edge); stored > 1e6 || s.Cache.Bytes != stored || len(s.Problems) > 0 {
		t.Errorf("the zips have %d bytes; the status says %+v and %q", stored, s.Cache, s.Problems)
	}

	o.WantStatus(edge, zipAt(older), http.StatusOK)
	o.WantResponse(edge, "/example.com/two/@v/list", http.StatusOK, "v1.1.0")
	o.cut()
	o.WantResponse(edge, zipAt(newer), http.StatusServiceUnavailable, "use the stored v1.0.0")
	o.WantResponse(edge, "/example.com/two/@v/list", http.StatusOK, "v1.1.0")
	if list := o.WantStatus(edge, "/cached-only/example.com/two/@v/list", http.StatusOK); list != "v1.0.0\n" {
		t.Errorf("/cached-only lists %q, want only the version that was not evicted", list)
	}
	o.connect()
	o.WaitStatus(edge, zipAt(newer), http.StatusOK)
}

// An edge leaves pages and rules to its centre, and no data directory changes its kind.
func TestEdgeIsNoMirror(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	edge := o.startEdge()
	o.WantResponse(edge, "/", http.StatusOK, "This is an edge of the Go module mirror at "+o.link.URL)
	stay := *edge
	stay.Client = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	for _, path := range []string{"/search?q=x", "/modules/example.com/hello", "/admin", "/signin", "/who"} {
		if resp, _, err := harness.CompanyGet(t.Context(), &stay, path); err != nil || resp.Header.Get("Location") != o.link.URL+path {
			t.Errorf("%s does not lead to the centre: %v, %v", path, resp, err)
		}
	}
	for _, path := range []string{"/v1/tokens", "/v1/who?module=example.com", "/index"} {
		o.WantResponse(edge, path, http.StatusForbidden, "--server "+o.link.URL)
	}
	for _, args := range [][]string{{"token", "add", "x", "--read", "*"}, {"policy", "apply", o.Write("policy.yaml", "rules: []")},
		{"remove", "example.com/hello@v1.0.0", "--reason", "test"}, {"who", "example.com/hello"}} {
		if out, code := o.Site.RunWithExitCode(append(args, "--data-dir", o.dir)...); code != 1 || !strings.Contains(out, o.link.URL) {
			t.Errorf("%q at the edge: exit code %d\n%s", args, code, out)
		}
	}
	o.MustRun("reload", "--data-dir", o.dir)
	o.WantStatus(edge, zipAt(o.AddPrivate("lib")), http.StatusUnauthorized)
	out, _ := o.Site.RunWithExitCode("doctor", "--data-dir", o.dir)
	o.WantContains(out, "accepts the token", "the primary mirror serves "+harness.DatabaseName)

	pasted := o.AddReadToken("developer", harness.CompanyHost)
	o.WantContains(logInAt(t, o.Site, edge.URL, o.centre, pasted), o.link.URL+"/device", "set GOPROXY="+edge.URL)
	o.WantContains(o.MustRun("whoami"), harness.CompanyHost)
	o.WantContains(logInAt(t, o.Site, edge.URL, o.centre, pasted, "--admin"), "an admin token must not pass")
	o.MustStop(edge)
	o.MustStop(o.centre)

	before := harness.Tree(t, o.Data)
	asEdge := []string{"edge", o.link.URL, "--token-file", o.token, "--cache-size", "1MB", "--listen", "127.0.0.1:0", "--data-dir"}
	for want, args := range map[string][]string{
		"has the data of a mirror": append(asEdge[:len(asEdge):len(asEdge)], o.Data),
		"belongs to an edge":       {"serve", "--offline", "--listen", "127.0.0.1:0", "--data-dir", o.dir},
	} {
		if out, code := o.Site.RunWithExitCode(args...); code != 2 || !strings.Contains(out, want) {
			t.Errorf("%q: exit code %d, want 2 and %q\n%s", args, code, want, out)
		}
	}
	if after := harness.Tree(t, o.Data); fmt.Sprint(before) != fmt.Sprint(after) {
		t.Errorf("the refused edge has changed the mirror's directory:\n%v\n%v", before, after)
	}
}

func TestFollowerObeys(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost+"/team")
	public, secret, beyond := o.AddPublic("lib"), o.AddPrivate("team/lib"), o.AddPrivate("hr/lib")
	token := o.AddReadToken("ci", harness.CompanyHost)
	for _, m := range []module.Version{beyond, public, secret} {
		o.WantStatus(harness.CompanyLogin(o.centre, token), zipAt(m), http.StatusOK)
	}
	peer, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	obey := []string{"--follow", o.link.URL, "--obey", "--cluster-token-file", o.Token}
	first := o.waitReady(o.launch(append(obey, "--peer-listen", peer)...))
	o.dir += "2" // the test watches a second node, which joins
	follower := o.waitReady(o.launch(append(obey, "--join", peer)...))
	ci := harness.CompanyLogin(follower, token)
	for _, m := range []module.Version{public, secret} {
		o.WaitStatus(ci, "/cached-only"+zipAt(m), http.StatusOK)
	}
	o.WantStatus(follower, zipAt(secret), http.StatusUnauthorized)
	o.WantStatus(ci, zipAt(beyond), http.StatusForbidden)
	if o.hasZip(beyond, o.Vault) {
		t.Error("the follower has copied a module that its token may not read")
	}
	for i, p := range []*harness.Process{first, follower} { // neither is in the feed yet
		o.WantStatus(harness.CompanyLogin(p, token), zipAt(o.AddPrivate(fmt.Sprint("team/new", i))), http.StatusOK)
	}
	o.runAtCentre("remove", secret.String(), "--reason", "a leaked key")
	o.WaitStatus(ci, zipAt(secret), http.StatusForbidden)
	poll.WaitFor(t, "the erasure of the removed zip", func() bool { return !o.hasZip(secret, o.Vault) })
	o.WantResponse(follower, "/modules/"+public.Path, http.StatusOK, public.Version)
	o.MustStop(follower)
	if out, err := o.RunOffline("fsck", "--data-dir", o.dir); err != nil {
		t.Errorf("fsck: %v\n%s", err, out)
	}
}

// An edge fetches the requirements of a go.mod before a client asks, which hides the round trips.
func TestEdgeLooksAhead(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	deep := o.AddPublic("deep")
	requiring := func(name string, m module.Version) module.Version {
		return o.Add(fmt.Sprintf("example.com/%s@v1.0.0\n-- go.mod --\nmodule example.com/%[1]s\nrequire %s %s\n", name, m.Path, m.Version))
	}
	top := requiring("top", requiring("middle", deep))
	edge := o.startEdge()
	o.WantStatus(edge, modAt(top), http.StatusOK)
	o.WaitStatus(edge, "/cached-only"+modAt(deep), http.StatusOK)
}

// A proxy between the two cannot change a private module, although no public database knows it.
func TestEdgeChecksPrivateFiles(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	m := o.AddPrivate("open/lib")
	mod := "module " + m.Path + "\n// changed\n"
	o.forged.Store(modAt(m), []byte(mod))
	o.forged.Store(zipAt(m), mirrortest.Zip(m, map[string]string{"go.mod": mod}))
	edge := o.startEdge()
	o.WantResponse(edge, zipAt(m), http.StatusForbidden, "checksum mismatch")
	o.WantResponse(edge, modAt(m), http.StatusForbidden, "checksum mismatch")
	o.forged.Clear()
	o.WantStatus(edge, zipAt(m), http.StatusOK)
}

// The go command searches for the module of a package and resolves a branch, through an edge whose
// right ends below the centre's entry. The search also works while the link swallows all requests.
func TestEdgeWithGit(t *testing.T) {
	t.Parallel()
	const team, repo = "git.example.test/team", "git.example.test/team/plans"
	o, h := newBranchOffice(t, team), gittest.New(t)
	h.Create("team/plans", gittest.Commit{Files: map[string]string{"go.mod": "module " + repo + "\n", "pkg/a.go": "package pkg\n"},
		Tags: []string{"v1.0.0"}}, gittest.Commit{Files: map[string]string{"b.go": "package plans\n"}})
	token := o.AddReadToken("ci", "git.example.test")
	o.MustStop(o.centre)
	config := o.Write("git.yaml", "private: [{match: git.example.test, user: mirror, password-file: "+o.Write("password", gittest.Password)+"}]")
	var err error
	o.centre, err = harness.StartProcess(o.Bin, o.Dir, filepath.Join(o.Dir, "mirror.log"), append(o.Env(), h.Env()...), append(o.Flags(), "--config", config))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(o.centre.Kill)
	o.connect()
	edge := o.startEdge()
	get := func(query, want string) {
		t.Helper()
		if err := o.downloadWithGo(edge, token).Run("get "+repo+"/pkg@"+query, want,
			"GONOSUMDB=git.example.test"); err != nil {
			t.Error(err)
		}
	}
	get("latest", "added "+repo+" v1.0.0")
	get("main", "added "+repo+" v1.0.1-0.")

	o.MustStop(edge)
	o.silent.Store(true)
	edge = o.startEdge()
	get("latest", "added "+repo+" v1.0.0")
}

func TestEdgeChangesToKeepAllAsAdvised(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	m, edge := o.AddPublic("lib"), o.startEdge()
	o.WantStatus(edge, zipAt(m), http.StatusOK)
	o.MustStop(edge)

	out, _ := o.Site.RunWithExitCode("edge", o.link.URL, "--token-file", o.token, "--keep-all",
		"--listen", "127.0.0.1:0", "--data-dir", o.dir)
	o.WantContains(out, "for --keep-all, choose an empty directory, or delete this one")

	if err := os.RemoveAll(o.dir); err != nil {
		t.Fatal(err)
	}
	o.waitReady(o.launch("--edge", o.link.URL, "--keep-all"))
	poll.WaitFor(t, "the copy of the zip", func() bool { return o.hasZip(m, o.Upstream) })
}
