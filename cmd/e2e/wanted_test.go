//go:build long

package e2e

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

var wantedComment = regexp.MustCompile(`(?m) *#.*$`)

// wantLines compares the output of modmirror wanted, without its comments.
func wantLines(t *testing.T, out string, want ...string) {
	t.Helper()
	if got := strings.TrimSpace(wantedComment.ReplaceAllString(out, "")); got != strings.Join(want, "\n") {
		t.Errorf("modmirror wanted:\n%s\nwant:\n%s", out, strings.Join(want, "\n"))
	}
}

// One round of the list is enough for the go commands that have failed.
func TestWantedBringsWhatTheGoCommandLacked(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 0)}
	publishVersion(s, "v1.0.0", "require example.com/dep v1.0.0")
	s.Add("example.com/dep@v1.0.0\n-- go.mod --\nmodule example.com/dep\n")
	s.Add("example.com/org/tool@v1.2.0\n-- go.mod --\nmodule example.com/org/tool\n-- cmd/gen/g.go --\npackage gen\n")
	const tool = "example.com/org/tool/cmd/gen"
	p := s.Start("--offline")
	get := func(args ...string) string { return runGoGet(s, &harness.Node{Process: p}, "v1.0.0", args...) }
	s.WantContains(get("."), "succeeded: false")
	s.WantContains(get("-modfile="+s.Write("empty.mod", "module app\n"), tool+"@latest"), "succeeded: false")
	s.WantStatus(p, "/cached-only/example.com/probe/@v/v1.0.0.zip", http.StatusNotFound)
	s.MustStop(p)

	p = s.Start("--offline")
	list := s.MustRun("wanted", "--data-dir", s.Data)
	wantLines(t, list, "example.com/lib@v1.0.0", tool+"/...@latest")
	s.MustStop(p)

	p = s.Start()
	wantFailure(s.Cluster.Site, "--offline", "wanted", "--data-dir", s.Data)
	s.MustRun("warm", s.Write("wanted.txt", list), "--server", p.URL)
	s.MustStop(p)

	p = s.Start("--offline")
	s.WantContains(get(".", tool+"@latest"), "succeeded: true")
	wantLines(t, s.MustRun("wanted", "--data-dir", s.Data))
}

func TestWantedAndSigningKeyOfACluster(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	config := s.Write("config.yaml", "private:\n- {match: corp.example, upstream: '"+s.Upstream.URL()+"'}\n")
	s.Source = []string{"--offline", "--sumdb", s.DB.Key(), "--config", config}
	s.StartNodes()
	s.WaitVoters(3)
	a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	s.WaitView(a, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })

	key := s.MustRun(s.ArgsFor(a, "signing-key")...)
	if again := s.MustRun(s.ArgsFor(b, "signing-key")...); !strings.HasPrefix(key, "modmirror+") || again != key {
		t.Errorf("two nodes have the keys %q and %q", key, again)
	}
	next := s.MustRun(s.ArgsFor(b, "signing-key", "--replace")...)
	if shown := s.MustRun(s.ArgsFor(c, "signing-key")...); next == key || shown != next {
		t.Errorf("after %q was replaced by %q, the key is %q", key, next, shown)
	}

	const toolchain = "v0.0.1-go1.26.3.linux-amd64"
	token := strings.TrimSpace(s.MustRun(s.ArgsFor(a, "token", "add", "shop", "--read", "corp.example/shop")...))
	other := s.Write("other", s.MustRun(s.ArgsFor(a, "token", "add", "other", "--read", "corp.example/other")...))
	s.WantStatus(a.Process, "/golang.org/toolchain/@v/"+toolchain+".zip", http.StatusNotFound)
	s.WantStatus(b.Process, "/sumdb/"+harness.DatabaseName+"/lookup/example.com/!big@v1.0.0", http.StatusNotFound)
	s.WantStatus(b.Process, "/example.com/odd/@v/a%20b.info", http.StatusNotFound)
	s.WantStatus(harness.CompanyLogin(b.Process, token), "/corp.example/shop/@v/v1.0.0.mod", http.StatusNotFound)
	// This path is above the token's permission.
	s.WantStatus(harness.CompanyLogin(b.Process, token), "/corp.example/@v/list", http.StatusNotFound)
	public := []string{"example.com/Big@v1.0.0", "golang.org/toolchain " + toolchain}
	var all string
	s.WaitFor("the row of the private module", func() bool { // the ledger checks a token after the answer
		all = s.MustRun(s.ArgsFor(c, "wanted")...)
		return strings.Contains(all, "token shop")
	}, func() string { return all })
	wantLines(t, all, append([]string{"corp.example/shop@v1.0.0"}, public...)...)
	wantLines(t, s.MustRun("wanted", "--server", c.URL, "--token-file", other), public...)
}
