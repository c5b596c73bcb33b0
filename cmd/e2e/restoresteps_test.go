//go:build long

package e2e

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

var printedCommand = regexp.MustCompile(`(?m)^ {6}modmirror ((?:token add|import) .*)$`)

func TestPrintedStepsBringBackTokensAndVersionsWithoutTag(t *testing.T) {
	t.Parallel()
	s, h := harness.NewCompany(t, 0), gittest.New(t)
	h.Create("team/lib.git",
		gittest.Commit{Files: map[string]string{"go.mod": "module " + gitLib}, Tags: []string{"v1.0.0"}},
		gittest.Commit{Tags: []string{"v1.90.0"}})
	const at = "/" + gitLib + "/@v/"
	flags := []string{gitLibConfig(s, h), "--list-ttl=1ms"}
	p := s.Start(flags...)

	s.WantStatus(p, at+"v1.0.0.zip", http.StatusOK)
	s.MustRun("backup", "backup", "--data-dir", s.Data)
	s.MustRun("token", "add", "deploy", "--read", gitLib, "--data-dir", s.Data)
	for _, kind := range []string{"info", "mod", "zip"} {
		s.WantStatus(p, at+"v1.90.0."+kind, http.StatusOK)
	}

	h.Git("team/lib.git", nil, "tag", "--delete", "v1.90.0")
	var list string
	s.WaitFor("the list without the tag", func() bool {
		_, list = s.Get(p, at+"list")
		return list == "v1.0.0\n"
	}, func() string { return list })
	s.MustStop(p)

	out, errs, err := s.TryRun(restoreArgs(s.Site, "backup", s.Data, "--replace")...)
	if err == nil {
		t.Error("the restore has lost a version without a source, and exits with 0")
	}
	s.WantContains(errs, "has lost 1 version without a tag")

	p = s.Start(flags...)
	for _, match := range printedCommand.FindAllStringSubmatch(out, -1) {
		args := strings.Fields(match[1])
		if !slices.Contains(args, "--data-dir") {
			args = append(args, "--data-dir", s.Data)
		}
		s.MustRun(args...)
	}

	s.WantContains(s.MustRun("token", "list", "--data-dir", s.Data), "deploy")
	s.WantStatus(p, at+"v1.90.0.zip", http.StatusOK)
	if _, list := s.Get(p, at+"list"); list != "v1.0.0\n" {
		t.Errorf("after the import, the list is %q, want it without the deleted tag", list)
	}
}

func TestNodeRemovesItself(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	s.StartNodes()
	s.WaitVoters(3)
	leaving := s.Nodes[(slices.Index(s.Nodes, s.WaitLeader())+1)%3]

	out := s.MustRun(s.ArgsFor(leaving, "cluster", "remove", leaving.Name, "--yes")...)
	s.WantContains(out, "taken over the download history", "done: 2 voters")
}
