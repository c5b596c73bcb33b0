//go:build faults

package faults

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/mirrortest"
)

// The node that receives an upload, or the leader, is killed at each step. The version is then
// complete or absent, and the publisher's next attempt succeeds.
func TestUploadSurvivesKillAtEachStep(t *testing.T) {
	t.Parallel()
	s := newFaultSite(t, 3, 62)
	operator := harness.PolicySite{Cluster: s.Cluster}
	s.Source = append(s.Source, "--config",
		operator.Write("uploads.yaml", "private: [{match: sdk.example.com, uploads: true, read: anyone}]"))
	s.begin()
	token := strings.TrimSpace(s.MustRun(operator.ArgsFor(s.Nodes[0], "token", "add", "release", "--publish", "*")...))

	for i, c := range []killCase{
		{fault.DraftWritten, owner, 1}, {fault.BlobRename, owner, 1}, {fault.AcksCounted, owner, 1},
		{fault.LogStored, leading, 1}, {fault.ApplyWritten, leading, 1}, {fault.PublishDone, owner, 1},
	} {
		m := module.Version{Path: "sdk.example.com/m", Version: fmt.Sprintf("v1.%d.0", i)}
		zip := mirrortest.Zip(m, map[string]string{"go.mod": "module " + m.Path + "\n"})
		path := harness.ArtifactPath(m, artifact.Zip)
		victim, followers := s.waitLeader()
		if c.role == owner {
			victim = followers[0]
		}

		logged := len(victim.Output())
		s.arm(victim, fmt.Sprintf("%s %d kill", c.point, c.hit))
		first, _ := harness.Upload(followers[0].URL, token, bytes.NewReader(zip))
		s.waitKilledAt(victim, c.point, logged)
		s.arm(victim)
		s.StartNodes(victim)
		s.waitSettled()

		if status, _ := s.Get(victim.Process, path); status != http.StatusNotFound || first == http.StatusCreated {
			s.WantResponse(victim.Process, path, http.StatusOK, string(zip))
		}
		if status, body := harness.Upload(victim.URL, token, bytes.NewReader(zip)); status != http.StatusCreated {
			t.Fatalf("upload after a kill at %s = %d %q, want 201", c.point, status, body)
		}
		for _, n := range s.Nodes {
			s.WantResponse(n.Process, path, http.StatusOK, string(zip))
		}
	}

	s.waitSettled()
	s.stopAndFsck()
}
