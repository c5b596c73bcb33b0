//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

// A follower and an offline mirror cannot ask git, so they get its facts as the notes of a list.
func TestDeletedTagsReachFollowersAndOfflineMirrors(t *testing.T) {
	t.Parallel()
	s, h := harness.NewCompany(t, 0), gittest.New(t)
	files := map[string]string{"go.mod": "module " + gitLib, "util/a.go": "package util"}
	for _, dir := range []string{"util", "tool", "only"} {
		files[dir+"/go.mod"] = "module " + gitLib + "/" + dir
	}
	h.Create("team/lib.git",
		gittest.Commit{Files: files, Tags: []string{"v1.0.0", "util/v0.1.0", "tool/v0.1.0", "only/v0.1.0"}},
		gittest.Commit{Tags: []string{"v1.1.0"}},
		gittest.Commit{Tags: []string{"v1.2.0"}})

	centre := s.Start(gitLibConfig(s, h), "--list-ttl=1ms", "--not-found-ttl=1ms")
	entry := func(name, keys string) string {
		return "--config=" + s.Write(name, "private: [{match: git.example.test/*/*, read: anyone"+keys+"}]")
	}
	gap := airGap{s}
	follower := s.Start("--data-dir", gap.file("follower"), "--follow", centre.URL, "--list-ttl=1ms",
		"--not-found-ttl=1ms", entry("follower.yaml", fmt.Sprintf(", upstream: %q", centre.URL)))
	offline, importBundle := gap.startOffline("inner", entry("inner.yaml", ""))

	const lib = "/" + gitLib
	stored := []string{"/@v/v1.0.0", "/@v/v1.1.0", "/@v/v1.2.0", "/util/@v/v0.1.0", "/tool/@v/v0.1.0", "/only/@v/v0.1.0"}
	for _, version := range stored {
		s.WaitStatus(follower, lib+version+".zip", http.StatusOK)
	}
	carry := func(name string, args ...string) {
		gap.export(exitOK, name, append(args, "--with-private", "*", "--platform", "none")...)
		importBundle(exitOK, gap.file(name), gap.keyFlag())
	}
	carry("first", "--all")

	waitList := func(p *harness.Process, dir, want string) {
		var list string
		s.WaitFor("the list of "+lib+dir, func() bool {
			_, list = s.Get(p, lib+dir+"/@v/list")
			return list == want
		}, func() string { return fmt.Sprintf("got %q, want %q", list, want) })
	}

	// The policy shortens the centre's list too, but binds neither site.
	s.MustRun("policy", "apply", s.Write("policy.yaml", "rules: [{deny: "+gitLib+", versions: v1.2.0}]"), "--data-dir", s.Data)
	h.Git("team/lib.git", strings.NewReader("commit refs/heads/main\ncommitter a <a@example.com> 1800000000 +0000\n"+
		"data 0\nfrom refs/heads/main^0\nD util/go.mod\nD tool\n"), "fast-import", "--quiet")
	h.Git("team/lib.git", nil, "tag", "old", "v1.0.0")
	h.Git("team/lib.git", nil, "tag", "--delete", "v1.0.0", "util/v0.1.0", "tool/v0.1.0", "only/v0.1.0")
	waitList(centre, "", "v1.1.0\n")
	carry("second", "--since", gap.file("first"))

	for name, p := range map[string]*harness.Process{"follower": follower, "offline mirror": offline} {
		s.Subtest(name, func(*testing.T) {
			waitList(p, "", "v1.1.0\nv1.2.0\n")
			for _, dir := range []string{"/util", "/tool", "/only"} {
				waitList(p, dir, "")
			}

			s.WantResponse(p, lib+"/util/@latest", http.StatusNotFound, "without a go.mod")
			s.WantResponse(p, lib+"/tool/@latest", http.StatusOK, `"v0.1.0"`) // for "go install"
			s.WantResponse(p, lib+"/only/@latest", http.StatusOK, `"v0.0.0-`)
			for _, version := range stored {
				s.WantStatus(p, lib+version+".zip", http.StatusOK)
			}
		})
	}

	s.Subtest("an export makes no tag permanent", func(*testing.T) {
		h.Git("team/lib.git", nil, "tag", "v1.90.0", "main")
		waitList(centre, "", "v1.1.0\nv1.90.0\n")
		carry("again", "--all")
		s.WantStatus(centre, "/cached-only"+lib+"/@v/v1.90.0.mod", http.StatusNotFound)
		h.Git("team/lib.git", nil, "tag", "--delete", "v1.90.0")
	})

	s.Subtest("a tag returns", func(*testing.T) {
		h.Git("team/lib.git", nil, "tag", "v1.0.0", "old")
		waitList(follower, "", "v1.0.0\nv1.1.0\nv1.2.0\n")
		carry("third", "--since", gap.file("second"))
		waitList(offline, "", "v1.0.0\nv1.1.0\nv1.2.0\n")
	})
}

func TestRulesNameNoDeletedTagOutsideTheBundle(t *testing.T) {
	t.Parallel()
	g, h := newAirGap(t), hostWithReleaseBranch(t)
	outer := g.Start(gitLibConfig(g.Company, h), "--list-ttl=1ms")
	inner, importBundle := g.startOffline("inner",
		"--config="+g.Write("inner.yaml", "private: [{match: git.example.test, read: anyone}]"))

	const at = "/" + gitLib + "/@v/"
	waitList := func(p *harness.Process, want string) {
		t.Helper()
		var list string
		g.WaitFor("the list at "+p.URL, func() bool {
			_, list = g.Get(p, at+"list")
			return list == want
		}, func() string { return fmt.Sprintf("got %q, want %q", list, want) })
	}
	carry := func(name string, args ...string) string {
		t.Helper()
		g.export(exitOK, name, append(args, "--with-rules", "--platform", "none")...)
		importBundle(exitOK, g.file(name), g.keyFlag())
		return harness.ReadFile(t, g.file(name))
	}

	g.WantStatus(outer, at+"v1.1.0.zip", http.StatusOK)
	g.WantStatus(outer, at+"v1.1.1.zip", http.StatusOK)
	carry("all", "--all", "--with-private", gitLib)
	h.Git("team/lib.git", nil, "tag", "old", "v1.1.1")
	h.Git("team/lib.git", nil, "tag", "--delete", "v1.1.1")
	waitList(outer, "v1.0.0\nv1.1.0\n")

	if strings.Contains(carry("public", "--since", g.file("all")), gitLib) {
		t.Errorf("a bundle without --with-private names %s", gitLib)
	}
	waitList(inner, "v1.1.0\nv1.1.1\n")

	if strings.Contains(carry("rules", "--with-private", gitLib), "module "+gitLib) {
		t.Error("a bundle with only the rules has a private go.mod")
	}
	waitList(inner, "v1.1.0\n")
	carry("public-again", "--since", g.file("public"))
	waitList(inner, "v1.1.0\n")

	h.Git("team/lib.git", nil, "tag", "v1.1.1", "old")
	waitList(outer, "v1.0.0\nv1.1.0\nv1.1.1\n")
	carry("rules-again", "--with-private", gitLib)
	waitList(inner, "v1.1.0\nv1.1.1\n")
}
