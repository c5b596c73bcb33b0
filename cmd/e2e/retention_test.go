//go:build long

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

func addRoomVersion(s *harness.Site, version string) module.Version {
	return s.Add("example.com/room@" + version + "\n-- go.mod --\nmodule example.com/room\n")
}

// waitCopies waits until exactly want running nodes have the zip of m on their disks.
func waitCopies(s *harness.Cluster, m module.Version, want int) {
	s.T.Helper()
	d, have := artifact.DigestOf(s.Upstream.Artifact(m, artifact.Zip)).String(), 0
	s.WaitFor(fmt.Sprintf("%d copies of %s", want, m), func() bool {
		have = 0
		for _, n := range s.Alive() {
			if exists(filepath.Join(n.Dir, "blobs", "sha256", d[:2], d)) || exists(filepath.Join(n.Dir, "trash", d[:2], d)) {
				have++
			}
		}
		return have == want
	}, func() string { return fmt.Sprint(have, " copies") })
}

// A removal reaches the caches and disks of all nodes, including a node that was down. Backups
// contain the removal.
func TestRemoveVersion(t *testing.T) {
	t.Parallel()
	const base, reason = "/example.com/room/", "malware, see https://wiki.example.com/a?b=100%"
	s := harness.NewCluster(t, 3)
	good, bad, unseen := addRoomVersion(s.Site, "v1.0.0"), addRoomVersion(s.Site, "v1.1.0"), addRoomVersion(s.Site, "v1.0.1")
	s.Upstream.Alias(bad.Path, "main", bad.Version)
	s.StartNodes()
	s.WaitVoters(3)
	for _, n := range s.Nodes {
		wantServed(s.Site, n.Process, []module.Version{good, bad})
		s.WantResponse(n.Process, base+"@latest", 200, bad.Version)
		s.WantResponse(n.Process, base+"@v/list", 200, bad.Version)
	}
	lead := s.WaitLeader()
	followers := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *harness.Node) bool { return n == lead })
	asked, down := followers[0], followers[1]
	internal := func(args ...string) []string {
		return append(args, "--peer", asked.Peer, "--cluster-token-file", s.Token)
	}
	withToken := func(name, right string, args ...string) []string {
		file := filepath.Join(s.Dir, name)
		if err := os.WriteFile(file, []byte(s.MustRun(internal("token", "add", name, right)...)), 0o600); err != nil {
			t.Fatal(err)
		}
		return append(args, "--server", asked.URL, "--token-file", file)
	}
	prints := func(text string, args ...string) {
		t.Helper()
		if out := s.MustRun(args...); !strings.Contains(out, text) {
			t.Errorf("modmirror %q prints %q, want %q in it", args, out, text)
		}
	}
	removes := func(text string, args ...string) {
		t.Helper()
		if out, _ := s.RunUnconfirmed(args...); !strings.Contains(out, text) {
			t.Errorf("modmirror %q prints %q, want %q in it", args, out, text)
		}
	}
	before, after := filepath.Join(s.Dir, "before"), filepath.Join(s.Dir, "after")
	s.MustRun(internal("backup", before)...)
	s.MustStop(down.Process)

	wantFailure(s.Site, "--reason is required", internal("remove", bad.String())...)
	wantFailure(s.Site, "not an exact version", internal("remove", bad.Path+"@latest", "--reason", reason)...)
	wantFailure(s.Site, "is not removed", internal("remove", bad.String(), "--undo", "--reason", reason)...)
	wantFailure(s.Site, "is not an admin", withToken("reader", "--read=*", "remove", good.String(), "--reason", reason)...)
	removes("every node deletes", withToken("security", "--admin", "remove", bad.String(), "--reason", reason)...)
	removes("was not stored", internal("remove", unseen.String(), "--reason", reason)...)
	removes("example.com/Upper@v1.0.0 is", internal("remove", "example.com/!upper@v1.0.0", "--reason", reason)...)
	prints(bad.String(), internal("remove", "--list")...)
	prints("security  remove: "+bad.String()+": "+reason, internal("cluster", "audit")...)

	s.StartNodes(down)
	waitCopies(s, bad, 0)
	zips := s.UpstreamRequests(".zip")
	for _, n := range s.Nodes {
		s.WaitStatus(n.Process, "/cached-only"+harness.ArtifactPath(unseen, artifact.Zip), 403)
		for _, file := range []string{"v1.1.0.zip", "v1.1.0.info", "main.info", "v1.0.1.zip"} {
			s.WantResponse(n.Process, base+"@v/"+file, 403, reason)
		}
		s.WantStatus(n.Process, base+"@v/v1.1.0.mod", 200)
		for _, path := range []string{base + "@v/list", base + "@latest", "/index"} {
			if body := s.WantResponse(n.Process, path, 200, good.Version); strings.Contains(body, bad.Version) || strings.Contains(body, unseen.Version) {
				t.Errorf("%s names a removed version: %s", path, body)
			}
		}
	}
	if n := s.UpstreamRequests(".zip") - zips; n > 0 {
		t.Errorf("%d removed zips were fetched", n)
	}

	s.MustRun(internal("backup", after)...)
	s.MustRun("restore", after, "--check", "--sumdb", s.DB.Key())
	s.MustRun(restoreArgs(s.Site, after, s.Data)...)
	prints("kept from the old data: version removed: "+bad.String(), restoreArgs(s.Site, before, s.Data, "--replace")...)

	prints("allowed again", internal("remove", bad.String(), "--undo", "--reason", "false alarm")...)
	s.WaitStatus(asked.Process, harness.ArtifactPath(bad, artifact.Zip), 200)
	s.WantResponse(asked.Process, base+"@latest", 200, bad.Version)
	waitCopies(s, bad, 3)
	s.WaitInSync()
}

// A zip above the limit leaves all disks, and returns only with the sum of its record. The last copy of a zip stays.
func TestMaxSize(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	last, old, young := addRoomVersion(s.Site, "v1.0.0"), addRoomVersion(s.Site, "v1.1.0"), addRoomVersion(s.Site, "v1.2.0")
	lastZip, oldZip := harness.ArtifactPath(last, artifact.Zip), harness.ArtifactPath(old, artifact.Zip)
	size := len(s.Upstream.Artifact(last, artifact.Zip)) * 5 / 2
	for _, n := range s.Nodes {
		n.Extra = []string{"--max-size", fmt.Sprint(size, "B"), "--keep-recent", "1s"}
	}
	s.StartNodes()
	s.WaitVoters(3)
	p := s.Nodes[0].Process
	s.WantStatus(p, lastZip, 200)
	other := s.Upstream.Artifact(last, artifact.Zip)
	s.Upstream.DeleteVersion(last)
	s.WantStatus(p, oldZip, 200)
	waitCopies(s, old, 3)
	s.WantStatus(p, harness.ArtifactPath(young, artifact.Zip), 200)
	var stored string
	s.WaitFor("a drop", func() bool {
		stored = s.WantStatus(p, "/cached-only/"+old.Path+"/@v/list", 200)
		return !strings.Contains(stored, old.Version) || !strings.Contains(stored, young.Version)
	}, func() string { return stored })
	if strings.Contains(stored, old.Version) { // a request counts from its commit, which can come after the next fetch
		old, oldZip = young, harness.ArtifactPath(young, artifact.Zip)
	}
	waitCopies(s, old, 0)
	s.WantStatus(p, "/cached-only"+oldZip, 404)
	s.Upstream.Tamper(old, artifact.Zip, func([]byte) []byte { return other })
	s.WaitStatus(p, oldZip, 403)
	s.Upstream.Heal()
	s.WaitStatus(p, oldZip, 200)
	waitCopies(s, old, 3)
	for _, n := range s.Nodes {
		s.WantStatus(n.Process, lastZip, 200)
	}
}

// After an undo, a private zip must have the sum of its record. Its source may have packed the same files in another way.
func TestRemovePrivateVersion(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	m := releaseMoved(s, movePrivate+"/m@v1.0.0")
	path, zip := harness.ArtifactPath(m, artifact.Zip), s.Old.Artifact(m, artifact.Zip)
	p := s.Start(moveConfig(s, ", read: anyone")...)
	s.WaitStatus(p, path, 200)
	remove := []string{"remove", m.String(), "--reason", "has a password", "--data-dir", s.Data}
	s.MustRun(remove...)
	s.WantResponse(p, path, 403, "has a password")
	s.WantStatus(p, harness.ArtifactPath(m, artifact.Mod), 200)
	s.MustRun(append(remove, "--undo")...)

	s.Old.Tamper(m, artifact.Zip, func([]byte) []byte { return mirrortest.HonestZip(m) })
	s.WantResponse(p, path, 403, "checksum mismatch")
	s.Old.Heal()
	repacked := slices.Concat(zip[:len(zip)-2], []byte{1, 0, 'x'}) // with an archive comment
	s.Old.Tamper(m, artifact.Zip, func([]byte) []byte { return repacked })
	s.WaitStatus(p, path, 200)
	if s.WantStatus(p, path, 200) != string(repacked) {
		t.Error("the removed bytes are served")
	}
	s.MustStop(p)
	s.WantCleanFsck()
}
