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

var storedTags = storedKind{
	name:   "tags",
	exists: fromRelease("0.12.0"),
	record: recordTags,
	checks: map[string]storedCheck{
		"offline": func(s *storedSite) { checkTags(s, s.offlineFlags()) },
		"outage":  func(s *storedSite) { checkTags(s, s.outageFlags()) },
	},
}

// A node knows the facts that a release has stored, before and after its feature level rises.
func TestTagsOfRelease(t *testing.T) {
	t.Parallel()
	storedTags.testAllReleases(t)
}

const (
	libURL  = "/" + gitLib
	utilURL = libURL + "/util"

	freshLists = "--list-ttl=1ms"
)

var storedTagZips = []string{
	libURL + "/@v/v1.0.0.zip", libURL + "/@v/v1.1.0.zip", libURL + "/@v/v1.90.0.zip", utilURL + "/@v/v0.1.0.zip",
}

// hostWithMistakes returns a host of gitLib with a mistyped tag, and with the nested module util. Its
// commits have the same hashes in each run.
func hostWithMistakes(t *testing.T) *gittest.Host {
	files := map[string]string{
		"go.mod": "module " + gitLib, "util/go.mod": "module " + gitLib + "/util", "util/a.go": "package util",
	}

	h := gittest.New(t)
	h.Create("team/lib.git",
		gittest.Commit{Files: files, Tags: []string{"v1.0.0", "util/v0.1.0"}},
		gittest.Commit{Tags: []string{"v1.1.0"}},
		gittest.Commit{Tags: []string{"v1.90.0"}})
	return h
}

// undoMistakes deletes the mistyped tag, and makes util a package of its parent.
func undoMistakes(h *gittest.Host) {
	h.Git("team/lib.git", strings.NewReader("commit refs/heads/main\ncommitter a <a@example.com> 1700000100 +0000\n"+
		"data 0\nfrom refs/heads/main^0\nD util/go.mod\n"), "fast-import", "--quiet")
	h.Git("team/lib.git", nil, "tag", "--delete", "v1.90.0", "util/v0.1.0")
}

func recordTags(s *storedSite) {
	h := hostWithMistakes(s.T)
	p := s.old.Start(gitLibConfig(s.Company, h), freshLists, "--not-found-ttl=1ms", noPrefetch)
	for _, zip := range storedTagZips {
		s.WantStatus(p, zip, http.StatusOK)
	}

	undoMistakes(h)
	s.waitList(p, libURL, "v1.0.0\nv1.1.0\n")
	s.waitList(p, utilURL, "")
	s.WaitStatus(p, utilURL+"/@latest", http.StatusNotFound)
	s.MustStop(p)

	// The release itself must give the results that the checks expect.
	p = s.old.Start(s.offlineFlags()...)
	s.wantMistakesUndone(p)
	s.MustStop(p)
}

func checkTags(s *storedSite, withoutGit []string) {
	p := s.Start(withoutGit...)
	s.wantMistakesUndone(p)
	s.reachNewestLevel(p, "--data-dir", s.Data)
	s.wantMistakesUndone(p)
	s.MustStop(p)

	// After a restart, no cache can hide a fact that the rise has lost.
	p = s.Start(withoutGit...)
	s.wantMistakesUndone(p)
	s.MustStop(p)

	// Only a version that a tag has delivered can be withdrawn, and the release has recorded that.
	h := hostWithMistakes(s.T)
	undoMistakes(h)
	h.Git("team/lib.git", nil, "tag", "--delete", "v1.1.0")
	p = s.Start(gitLibConfig(s.Company, h), freshLists, noPrefetch)
	s.waitList(p, libURL, "v1.0.0\n")
	s.MustStop(p)

	p = s.Start(withoutGit...)
	s.wantList(p, libURL, "v1.0.0\n")
	s.WantResponse(p, libURL+"/@latest", http.StatusOK, `"v1.0.0"`)
	s.MustStop(p)
	s.WantCleanFsck()
}

// wantMistakesUndone verifies the lists and @latest of a node that cannot reach the git host.
func (s *storedSite) wantMistakesUndone(p *harness.Process) {
	s.T.Helper()
	s.wantList(p, libURL, "v1.0.0\nv1.1.0\n")
	s.WantResponse(p, libURL+"/@latest", http.StatusOK, `"v1.1.0"`)
	s.wantList(p, utilURL, "")
	s.WantResponse(p, utilURL+"/@latest", http.StatusNotFound, "without a go.mod")

	for _, zip := range storedTagZips {
		s.WantStatus(p, zip, http.StatusOK)
	}
}

func (s *storedSite) offlineFlags() []string { return []string{"--offline", s.sourcelessConfig()} }

func (s *storedSite) sourcelessConfig() string {
	return "--config=" + s.Write("offline.yaml", "private: [{match: git.example.test/*/*, read: anyone}]")
}

// outageFlags returns the flags of a node whose git host has stopped.
func (s *storedSite) outageFlags() []string {
	h := gittest.New(s.T)
	h.Stop()

	config := "private: [{match: git.example.test/*/*, git: 'https://" + h.Addr + "/{path}.git', read: anyone}]"
	return []string{"--config=" + s.Write("outage.yaml", config), freshLists, noPrefetch}
}

func (s *storedSite) wantList(p *harness.Process, moduleURL, want string) {
	s.T.Helper()
	if got := s.WantStatus(p, moduleURL+"/@v/list", http.StatusOK); got != want {
		s.T.Errorf("the list of %s = %q, want %q", moduleURL, got, want)
	}
}

func (s *storedSite) waitList(p *harness.Process, moduleURL, want string) {
	s.T.Helper()
	var got string
	s.WaitFor("the list of "+moduleURL, func() bool {
		_, got = s.Get(p, moduleURL+"/@v/list")
		return got == want
	}, func() string { return fmt.Sprintf("got %q, want %q", got, want) })
}

var storedTagInRules = storedKind{
	name:   "tag-in-rules",
	exists: func(r harness.PastRelease) bool { return r.Number == "0.11.0" },
	record: recordTagInRules,
	checks: map[string]storedCheck{"new rules": checkTagInRules},
}

// A bundle of 0.11.0 that has only the rules tells of a deleted tag in those rules, and in no list. The
// tag must stay deleted when rules without its module replace them.
func TestTagInRulesOfRelease(t *testing.T) {
	t.Parallel()
	storedTagInRules.testAllReleases(t)
}

func recordTagInRules(s *storedSite) {
	s.Bin = s.old.Bin
	g, h := airGap{s.Company}, hostWithMistakes(s.T)

	outer := s.Start(gitLibConfig(s.Company, h), freshLists, noPrefetch)
	s.WantStatus(outer, libURL+"/@v/v1.1.0.zip", http.StatusOK)
	s.WantStatus(outer, libURL+"/@v/v1.90.0.zip", http.StatusOK)
	g.export(exitOK, "all.tar", "--all", "--with-private", gitLib, "--platform=none")
	undoMistakes(h)
	s.waitList(outer, libURL, "v1.0.0\nv1.1.0\n")
	g.export(exitOK, "rules.tar", "--with-rules", "--with-private", gitLib)
	s.MustStop(outer)

	inner, importBundle := g.startOffline("inner", s.sourcelessConfig())
	importBundle(exitOK, s.file("all.tar"), g.keyFlag())
	s.wantList(inner, libURL, "v1.1.0\nv1.90.0\n")
	importBundle(exitOK, s.file("rules.tar"), g.keyFlag())
	s.waitList(inner, libURL, "v1.1.0\n")
	s.MustStop(inner)
}

func checkTagInRules(s *storedSite) {
	g := airGap{s.Company}
	s.Start(s.outageFlags()...)
	g.export(exitOK, "public.tar", "--with-rules")

	inner, importBundle := g.startOffline("inner", s.sourcelessConfig())
	s.wantList(inner, libURL, "v1.1.0\n")
	s.WantContains(importBundle(exitOK, s.file("public.tar"), g.keyFlag()), "rules: adopted")
	s.wantList(inner, libURL, "v1.1.0\n")
	s.WantResponse(inner, libURL+"/@latest", http.StatusOK, `"v1.1.0"`)
}
