//go:build long

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// Remove deletes a version under each name that is stored. Warm leaves no row in the ledger.
func TestRemoveReadsNames(t *testing.T) {
	t.Parallel()
	const commit = "abcdefabcdef"
	s := newMoveSite(t)
	add := func(path, version, commit string) module.Version {
		mv := module.Version{Path: path, Version: version}
		info := fmt.Appendf(nil, `{"Version":%q,"Origin":{"VCS":"git","Hash":%q}}`, version, commit)
		s.Upstream.AddZip(mv, mirrortest.Zip(mv, map[string]string{"p.go": "package p"}), mirrortest.HonestMod(mv), info)
		zip, mod := s.Upstream.Sums(mv)
		s.DB.Add(mv, zip, mod)
		return mv
	}
	same := []module.Version{add("example.com/Owner/lib", "v1.0.0", commit), add("example.com/owner/lib.git", "v1.0.0", ""),
		add("example.com/Owner/lib", "v0.0.0-20260101000000-"+commit, commit)}
	next, old := add("example.com/Owner/lib", "v1.1.0", "111111111111"), add("example.com/Owner/lib", "v2.0.0+incompatible", "")
	p := s.Start()
	zipPath := func(mv module.Version) string {
		return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip}.Path()
	}
	run := func(code int, part string, args ...string) string {
		t.Helper()
		return s.WantExit(s.Command(s.Bin, append(args, "--data-dir", s.Data)...), code, part)
	}
	var list strings.Builder
	for _, mv := range append(same, next, old) {
		fmt.Fprintln(&list, mv.Path, mv.Version)
	}
	s.WantExit(s.Command(s.Bin, "warm", s.Write(s.Dir+"/list", list.String()), "--server", p.URL), 0, "5 fetched")
	s.WantStatus(p, zipPath(same[2]), 200)
	if out := run(0, commit, "who", "example.com/owner/lib/**", "--csv"); strings.Count(out, "\n") != 2 {
		t.Errorf("who prints %q, want one download and nothing of warm", out)
	}
	run(0, commit, "who", "example.com/owner/lib@1.0.0")
	run(2, "*/owner/lib", "who", "owner/lib")

	remove := func(code int, part string, args ...string) string {
		t.Helper()
		return run(code, part, append([]string{"remove", "--reason", "test"}, args...)...)
	}
	remove(1, "remove "+next.String(), "example.com/owner/lib/pkg@v1.1.0")
	remove(1, "example.com/owner/lib/v3@v3.0.0", "example.com/owner/lib@v3.0.0")
	remove(2, "each platform", "golang.org/toolchain@v1.26.3")
	remove(2, "deny rule", "example.com/owner/lib@<v1.1.0")
	remove(0, old.String(), "example.com/owner/lib@2.0.0")
	out := remove(0, "every node deletes", "https://example.com/owner/LIB@1.0.0")
	for _, mv := range same {
		if s.WantStatus(p, zipPath(mv), 403); !strings.Contains(out, mv.String()) {
			t.Errorf("remove prints %q, without %s", out, mv)
		}
	}
	s.WantStatus(p, zipPath(next), 200)
	remove(0, "allowed again", "example.com/!owner/lib@v1.0.0", "--undo")
	for _, mv := range same {
		s.WaitStatus(p, zipPath(mv), 200)
	}
}
