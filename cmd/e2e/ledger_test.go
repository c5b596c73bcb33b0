//go:build long

package e2e

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// Each node answers queries about the ledgers of all nodes, also after a restart. The third node
// has no upstream access.
func TestWhoAndAffected(t *testing.T) {
	t.Parallel()
	var db bytes.Buffer
	z := zip.NewWriter(&db)
	for name, text := range map[string]string{"index/modules.json": "[]",
		"ID/MAL-1.json": `{"id":"MAL-1","affected":[{"package":{"ecosystem":"Go","name":"example.com/room"},"versions":["1.1.0"]}]}`} {
		w, _ := z.Create(name)
		io.WriteString(w, text)
	}
	z.Close()
	feed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(db.Bytes()) }))
	t.Cleanup(feed.Close)

	s := harness.NewCluster(t, 3)
	good, bad := addRoomVersion(s.Site, "v1.0.0"), addRoomVersion(s.Site, "v1.1.0")
	for _, n := range s.Nodes {
		n.Extra = append(n.Extra, "--vulndb", feed.URL)
	}
	a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	c.Extra = append(c.Extra, "--no-upstream")
	s.StartNodes()
	s.WaitVoters(3)
	internal := func(args ...string) []string { return append(args, "--peer", c.Peer, "--cluster-token-file", s.Token) }
	prints := func(pattern string, args ...string) (out string) {
		t.Helper()
		var errs string
		s.WaitFor(pattern, func() bool {
			var err error
			out, errs, err = s.TryRun(internal(args...)...)
			return err == nil && regexp.MustCompile(pattern).MatchString(out)
		}, func() string { return out + errs })
		return out
	}
	for _, n := range s.Nodes {
		s.WantStatus(n.Process, harness.ArtifactPath(good, artifact.Mod), 200)
		s.WantStatus(n.Process, harness.ArtifactPath(bad, artifact.Zip), 200)
		s.WantStatus(n.Process, harness.ArtifactPath(bad, artifact.Zip), 200) // from memory
	}
	const downloads = `^module,.*\nexample.com/room,v1.1.0,127.0.0.1,[^,]+Z,[^,]+Z,6,`
	prints(downloads+`\n$`, "who", "--csv")

	prints(`^MODULE.*\nexample.com/room +2 +1 +[\d.]+ \w+ +[\d-]{10} +v1.1.0 +none\n$`, "list")
	prints(`\n\S+ +v1.1.0 +1 .*\d +none\n\S+ +v1.0.0 +0 .* - +-\n$`, "list", "--versions", "--sort=use")

	token := strings.TrimSpace(s.MustRun(internal("token", "add", "ci", "--read=*")...))
	loggedIn := &harness.Process{URL: strings.Replace(c.URL, "://", "://ci:"+token+"@", 1)}
	s.WaitStatus(loggedIn, "/who", 200)
	s.WantStatus(loggedIn, harness.ArtifactPath(good, artifact.Zip), 200)
	prints(`^MODULE.*\nexample.com/room +v1.0.0 +token ci .*\n$`, "who", "example.com/room@<v1.1.0")
	s.WantResponse(c.Process, "/modules/example.com/room", 200, `href="/who?q=`)
	s.WantResponse(loggedIn, "/who", 200, "token ci</strong></td><td>fetched</td>")
	s.WantResponse(loggedIn, "/who?q=example.com/room", 200, "token ci</strong></td><td>fetched</td>")
	s.WantResponse(loggedIn, "/v1/who?q=example.com/room@x", 400, "not a version")
	for _, path := range []string{"/who?q=*", "/v1/who", "/v1/affected"} {
		s.WantStatus(a.Process, path, 401)
	}

	prints("is removed", "remove", bad.String(), "--reason", "malware")
	s.WaitStatus(a.Process, harness.ArtifactPath(bad, artifact.Info), 403)
	prints(`"refused": "removed"`, "who", "--refused", "--json")
	s.WaitStatus(c.Process, "/vulndb/ID/MAL-1.json", 200)
	prints(downloads+`malicious,MAL-1\n$`, "affected", "--csv")

	// Only an admin sees the address of another client.
	for _, path := range []string{"/who?q=*", "/v1/who", "/v1/affected", "/health", "/dependents/example.com/room"} {
		var page string
		s.WaitFor("a count of the other clients in "+path, func() bool {
			page = s.WantStatus(loggedIn, path, 200)
			return strings.Contains(page, "(1 other client)")
		}, func() string { return page })
		if named := regexp.MustCompile(`[">]127\.0\.0\.1[" <]`).FindString(page); named != "" {
			t.Errorf("%s shows the address %s:\n%s", path, named, page)
		}
	}

	// Only node c has served this zip.
	listed := s.MustRun("list", good.String(), "--json", "--peer", a.Peer, "--cluster-token-file", s.Token)
	if !strings.Contains(listed, "lastUsed") {
		t.Errorf("list at another node = %s, want a last use", listed)
	}

	s.MustStop(b.Process)
	wantFailure(s.Site, "node "+b.Name+": no response", internal("list")...)
	wantFailure(s.Site, "node "+b.Name+": no response", internal("who")...)
	s.StartNodes(b)
	prints(downloads, "affected", "--csv")
}

// deleteLedgerCopies leaves each node with only its own download history.
func deleteLedgerCopies(t *testing.T, s *harness.Cluster) {
	t.Helper()
	for _, n := range s.Nodes {
		dir := filepath.Join(n.Dir, "ledger", "copies")
		s.WaitFor("the removal of "+dir, func() bool { return os.RemoveAll(dir) == nil }, n.Output)
	}
}

func TestLostLedgerGivesNoAllClear(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	bad, later := s.Add("example.com/Bad@v1.0.0\n"), s.Add("example.com/later@v1.0.0\n")
	unbuilt := s.Add("example.com/unbuilt@v1.0.0\n")
	s.StartNodes()
	s.WaitVoters(3)
	a := s.WaitLeader()
	lost := s.Nodes[(slices.Index(s.Nodes, a)+1)%3]
	waitOutput := func(wantCode int, pattern string, args ...string) {
		t.Helper()
		var out string
		s.WaitFor(fmt.Sprintf("%q to print %s and exit with %d", args, pattern, wantCode), func() bool {
			var code int
			out, code = s.Site.RunWithExitCode(s.ArgsFor(a, args...)...)
			return code == wantCode && regexp.MustCompile(pattern).MatchString(out)
		}, func() string { return out })
	}

	s.WantStatus(lost.Process, "/example.com/!bad/@v/v1.0.0.zip", 200)
	s.WantStatus(lost.Process, modAt(unbuilt), 200)
	waitOutput(0, "127.0.0.1", "who")
	s.MustStop(lost.Process)
	deleteLedgerCopies(t, s.Cluster)
	waitOutput(0, "", "cluster", "remove", lost.Name, "--yes")

	// The loss has its time as soon as it lies outside a period.
	waitOutput(0, "no row", "who", "--since", "1s")
	s.WantStatus(a.Process, "/example.com/!bad/@v/v1.0.0.info", 200) // changes the manifest after the loss
	s.WantStatus(a.Process, zipAt(later), 200)
	feed := s.Write("feed.json", `{"id":"MAL-1","aliases":["CVE-2030-1"],"affected":[{"package":{"name":"example.com/bad"}}]}`)
	policy := s.Write("policy.yaml", "rules: [{advisories: "+feed+"}]")
	waitOutput(1, `are new:\s+`+bad.String(), "policy", "test", policy)
	waitOutput(0, "in force", "policy", "apply", policy)

	s.Subtest("stored versions stand in for the lost rows", func(*testing.T) {
		waitOutput(1, `(?s)Bad +v1.0.0 +\(unknown\).*clients may be missing`, "affected", "--malicious")
		waitOutput(1, "clients may be missing", "who", bad.Path)
		s.WaitFor("the alarm", func() bool {
			return strings.Contains(s.WantStatus(a.Process, "/metrics", 200), `problems{kind="malware-fetched"} 1`)
		}, a.Output)
	})

	s.Subtest("other queries are complete", func(*testing.T) {
		waitOutput(0, "127.0.0.1", "who", later.Path)
		waitOutput(0, "no row", "who", unbuilt.Path)
		waitOutput(0, bad.Path, "list")
	})

	s.Subtest("a search for the advisory finds the version", func(*testing.T) {
		for query, want := range map[string]string{
			"cve-2030-1":                          "/modules/" + bad.String(),
			"https://osv.example/advisory/MAL-1/": "Affects 1 stored version",
			"CVE-2030-2":                          "No advisory feed of this mirror has",
		} {
			_, page := s.GetHTML(a.Process, "/search?q="+query)
			s.WantContains(page, want)
		}
	})

	s.Subtest("a copy of the ledger ends the loss", func(t *testing.T) {
		s.MustRun(s.ArgsFor(a, "import", filepath.Join(lost.Dir, "ledger"))...)
		s.MustStop(a.Process)
		s.StartNodes(a)
		waitOutput(0, "Bad +v1.0.0 +127.0.0.1", "affected", "--malicious")
	})
}

func TestRestoreGivesNoAllClear(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	stored, backup := s.AddPublic("stored"), filepath.Join(s.Dir, "backup")
	p := s.Start()
	s.WantStatus(p, zipAt(stored), 200)
	s.MustRun("backup", backup, "--data-dir", s.Data)
	s.MustStop(p)

	s.Data = filepath.Join(s.Dir, "restored")
	s.MustRun(restoreArgs(s.Site, backup, s.Data)...)
	p = s.Start()
	s.WaitFor("the time of the loss", func() bool {
		_, _, err := s.TryRun("who", "--since", "1s", "--data-dir", s.Data)
		return err == nil
	}, p.Output)

	wantFailure(s.Site, "clients may be missing", "who", stored.Path, "--data-dir", s.Data)
	if _, notes, err := s.TryRun("who", "example.com/other", "--data-dir", s.Data); err != nil || !strings.Contains(notes, "was restored") {
		t.Errorf("who about another module: %v, %q; want success, and a note about the restore", err, notes)
	}

	policy := s.Write("policy.yaml", "rules: [{deny: example.com/other}]")
	_, notes, err := s.TryRun("policy", "test", policy, "--data-dir", s.Data)
	if err != nil || !strings.Contains(notes, "was restored") {
		t.Errorf("policy test: %v, %q; want success, and a note about the restore", err, notes)
	}
}

func TestRemovedNodeHandsOverItsLedger(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	lib := s.Add("example.com/lib@v1.0.0\n")
	s.StartNodes()
	s.WaitVoters(3)
	leader := s.WaitLeader()
	leaving := s.Nodes[(slices.Index(s.Nodes, leader)+1)%3]
	s.WantStatus(leaving.Process, zipAt(lib), 200)
	s.WaitInSync()

	s.WantContains(s.MustRun(s.ArgsFor(leader, "cluster", "remove", leaving.Name, "--yes")...), "taken over")
	s.MustStop(leaving.Process)
	wantOneDownload := func() {
		t.Helper()
		s.WantContains(s.MustRun(s.ArgsFor(leader, "who", lib.Path, "--json")...), "127.0.0.1", `"count": 1`)
	}
	wantOneDownload()

	s.MustRun(s.ArgsFor(leader, "import", filepath.Join(leaving.Dir, "ledger"))...)
	wantOneDownload()
}
