package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

const movePrivate = "git.corp.example.com"

func newMoveSite(t *testing.T) *harness.MoveSite { return harness.MoveSiteOf(harness.NewSite(t)) }

// moveConfig returns the flags for a mirror whose private modules come from the old proxy.
func moveConfig(s *harness.MoveSite, more string) []string {
	return []string{"--config", s.Write(filepath.Join(s.Dir, "modmirror.yaml"), "private:\n- {match: "+movePrivate+", upstream: "+s.Old.URL()+more+"}\n")}
}

// releaseMoved adds a version to the old proxy, and a public one to the checksum database.
func releaseMoved(s *harness.MoveSite, name string) module.Version {
	path, _, _ := strings.Cut(name, "@")
	mv := s.Old.Add(name + "\n-- go.mod --\nmodule " + path + "\n\ngo 1.21\n-- p.go --\npackage p\n")
	if !strings.HasPrefix(path, movePrivate) {
		zip, mod := s.Old.Sums(mv)
		s.DB.Add(mv, zip, mod)
	}
	return mv
}

// stockOld is releaseMoved that also writes the version to the store, as Athens does.
func stockOld(s *harness.MoveSite, name string) module.Version {
	mv := releaseMoved(s, name)
	for k := artifact.Info; k <= artifact.Zip; k++ {
		s.Write(s.File(mv, k), string(s.Old.Artifact(mv, k)))
	}
	return mv
}

func goSumOf(s *harness.MoveSite, versions ...module.Version) (text string) {
	for _, mv := range versions {
		zip, mod := s.Old.Sums(mv)
		text += fmt.Sprintf("%s %s %s\n%[1]s %[2]s/go.mod %[4]s\n", mv.Path, mv.Version, zip, mod)
	}
	return text
}

func storedPath(mv module.Version, k artifact.Kind) string {
	return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k, CachedOnly: true}.Path()
}

// wantStored checks that p stores the bytes of the old proxy.
func wantStored(s *harness.MoveSite, p *harness.Process, versions ...module.Version) {
	s.T.Helper()
	for _, mv := range versions {
		for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
			if s.WantStatus(p, storedPath(mv, k), 200) != string(s.Old.Artifact(mv, k)) {
				s.T.Errorf("the %s of %s has other bytes than in the old proxy", k, mv)
			}
		}
	}
}
