//go:build long

package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

// Three nodes serve a repository that moves to another group, and pages that lead to other
// repositories. No node widens a token. A removal then erases the version and the clones on all
// nodes, also on one that was down.
func TestOtherNamesOfARepository(t *testing.T) {
	t.Parallel()
	const host, secret = "git.example.test", "hunter2.go"
	company, h := harness.NewCompany(t, 3), gittest.New(t)
	s := company.Cluster
	release := func(path, tag, file string) gittest.Commit {
		return gittest.Commit{Files: map[string]string{"go.mod": "module " + host + path + "\n", file: ""}, Tags: []string{tag}}
	}
	first := release("/shop/lib", "v1.0.0", "a.go")
	h.Create("shop/lib", first)
	h.Create("hr/pay", first, release("/shop/lib", "v1.1.0", secret))
	h.Create("keys/all", release("/keys/all", "v1.0.0", "a.go"))
	h.Create("code/named", release("/shop/vanity", "v1.0.0", "a.go"))
	for from, to := range map[string]string{"/shop/page": "/hr/pay", "/shop/keys": "/keys/all", "/shop/vanity": "/code/named", "/shop/fork": "/code/named"} {
		h.Mux.HandleFunc(from, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `<meta name="go-import" content="%s git https://%s">`, host+from, host+to)
		})
	}
	config := filepath.Join(s.Dir, "modmirror.yaml")
	if err := os.WriteFile(config, fmt.Appendf(nil, "private:\n  - match: %s/shop\n  - match: %[1]s/hr\n  - %[1]s/keys\n", host), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Source = []string{"--upstream", s.Upstream.URL(), "--sumdb", s.DB.Key(), "--list-ttl", "1s", "--not-found-ttl", "1s", "--config", config}
	s.Source = append(s.Source, company.KeyFlag())
	runWithTLS(s, h.Env())
	reader := func(name, right string) func(*harness.Node) *harness.Process {
		var token string
		var err error
		s.WaitFor("a token", func() bool { // tokens begin once all nodes have reported their version
			token, _, err = tokenCommand(s, s.Nodes[0], "add", name, "--read", right)
			return err == nil
		}, func() string { return fmt.Sprint(err) })
		return func(n *harness.Node) *harness.Process {
			return &harness.Process{URL: "https://any:" + strings.TrimSpace(token) + "@" + n.Listen, Client: n.Client}
		}
	}
	shop, all := reader("shop", host+"/shop"), reader("all", host)
	const lib = "/" + host + "/shop/lib/@"
	for _, n := range s.Nodes {
		s.WaitStatus(all(n), lib+"v/v1.0.0.zip", http.StatusOK)
		company.WaitTreeSize(all(n))
	}
	h.Mux.HandleFunc("/shop/lib/", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, strings.Replace(r.URL.String(), "/shop/lib/", "/hr/pay/", 1), http.StatusMovedPermanently)
	})
	h.Mux.HandleFunc("/shop/lib", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<meta name="go-import" content="%s/shop/lib git https://%[1]s/shop/lib">`, host)
	})
	for _, n := range s.Nodes {
		s.WaitStatus(all(n), lib+"v/v1.1.0.zip", http.StatusOK)
		s.WantStatus(shop(n), lib+"v/v1.0.0.zip", http.StatusOK)
		s.WantStatus(shop(n), "/"+host+"/shop/vanity/@v/v1.0.0.zip", http.StatusOK)
		s.WantStatus(shop(n), "/"+host+"/shop/lib/pkg/@v/v1.0.0.info", http.StatusNotFound) // go get asks for it
		s.WantStatus(all(n), lib+"v/v1.9.0.zip", http.StatusNotFound)
		s.WantStatus(all(n), "/"+host+"/shop/keys/@v/v1.0.0.zip", http.StatusForbidden)
		for _, path := range []string{"v/list", "latest"} { // go install needs them
			if got := s.WantStatus(shop(n), lib+path, http.StatusOK); !strings.Contains(got, "v1.0.0") || strings.Contains(got, "v1.1.0") {
				t.Errorf("%s = %q, want only the version from before the move", path, got)
			}
		}
		for _, path := range []string{"lib/@v/v1.1.0.zip", "lib/@v/v1.1.0.mod", "lib/@v/v1.1.0.info", "lib/@v/main.info",
			"lib/@v/v1.9.0.zip", "lib/@v/none.info", "page/@v/v1.0.0.zip", "page/@v/list", "fork/@v/v1.0.0.zip"} {
			refusal := s.WantStatus(shop(n), "/"+host+"/shop/"+path, http.StatusForbidden)
			if strings.Contains(refusal, "hr/pay") {
				t.Errorf("%s: the answer names the repository: %s", path, refusal)
			}
		}
	}
	s.WantStatus(all(s.Nodes[0]), "/"+host+"/hr/pay/@v/v1.1.0.zip", http.StatusOK)

	commit := h.Git("hr/pay", nil, "rev-parse", "main")
	copies := func(n *harness.Node) (found []string) {
		_ = filepath.WalkDir(n.Dir, func(name string, d fs.DirEntry, err error) error {
			if err != nil { // the node deletes files meanwhile
				return nil
			}
			b, _ := os.ReadFile(name)
			isClone := d.Name() == "objects" && exec.Command("git", "--git-dir", filepath.Dir(name), "cat-file", "-e", commit).Run() == nil
			if isClone || bytes.Contains(b, []byte(secret)) {
				found = append(found, name)
			}
			return nil
		})
		return found
	}
	owner := slices.IndexFunc(s.Nodes, func(n *harness.Node) bool {
		return slices.ContainsFunc(copies(n), func(name string) bool { return filepath.Base(name) == "objects" })
	})
	down, up := s.Nodes[owner], s.Nodes[(owner+1)%3]
	url, client := down.URL, down.Client
	down.Kill()
	h.Git("hr/pay", nil, "tag", "--delete", "v1.1.0")
	h.Git("hr/pay", nil, "update-ref", "refs/heads/main", "v1.0.0")
	var out []byte
	s.WaitFor("the removal", func() bool { // it fails without a leader, and is not confirmed by the node that is down
		out, _ = up.Command(t.Context(), s, "remove", host+"/hr/pay@v1.1.0", "--reason", "a secret", "--peer", up.Peer, "--cluster-token-file", s.Token).CombinedOutput()
		status, _ := s.Get(all(up), lib+"v/v1.1.0.zip")
		return status == http.StatusForbidden
	}, func() string { return string(out) })
	s.Launch(down)
	down.URL, down.Client = url, client
	if err := down.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Nodes {
		s.WaitFor("erasure", func() bool { return len(copies(n)) == 0 }, func() string { return fmt.Sprint(n.Name, copies(n)) })
		s.WaitStatus(all(n), "/"+host+"/hr/pay/@v/"+commit+".info", http.StatusNotFound)
	}

	// Another tag of a removed commit is not stored under the old name, nor shown to its clients.
	s.MustRun("remove", host+"/hr/pay@v1.2.0", "--reason", "a secret", "--peer", up.Peer, "--cluster-token-file", s.Token)
	h.Git("hr/pay", nil, "tag", "v1.2.0", "main")
	h.Git("hr/pay", nil, "tag", "v1.2.1", "main")
	for _, n := range s.Nodes {
		s.WaitStatus(all(n), "/"+host+"/hr/pay/@v/v1.2.0.zip", http.StatusForbidden)
	}
	for _, n := range s.Nodes {
		s.WantResponse(all(n), lib+"v/v1.2.1.mod", http.StatusForbidden, "removed")
		for _, path := range []string{lib + "v/v1.2.1.mod", harness.CompanyDB + "/lookup/" + host + "/shop/lib@v1.2.1"} {
			s.WantResponse(shop(n), path, http.StatusForbidden, "leads to another repository")
		}
	}
}
