//go:build long

package e2e

import (
	"bufio"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// On a single running node, `modmirror scrub` finds a damaged blob, repairs it from the upstream
// and reports it. If no source has the blob, the command names it and exits with 1. The status
// names it too, until the node has repaired it by itself.
func TestScrubCommand(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	peer, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	p := s.Start("--peer-listen", peer)
	zips := map[string]string{"/example.com/quote/@v/v1.2.0.zip": "", "/example.com/hello/@v/v1.0.0.zip": "", "/example.com/old/@v/v1.2.0.zip": ""}
	for path := range zips {
		zips[path] = s.WantResponse(p, path, 200, "PK")
	}
	scrub := []string{"scrub", "--peer", peer, "--data-dir", s.Data}
	if out, code := s.RunWithExitCode(scrub...); code != 0 || !strings.Contains(out, "3 blobs") || !strings.Contains(out, "0 blobs damaged in this scrub, 0 not repaired") {
		t.Errorf("of what is well: exit code %d\n%s", code, out)
	}

	files := harness.StoredBlobs(t, s.Data)
	harness.RotBlob(t, files[0])
	if err := os.Remove(files[1]); err != nil {
		t.Fatal(err)
	}
	if out, code := s.RunWithExitCode(scrub...); code != 0 || !strings.Contains(out, "2 blobs damaged in this scrub, 0 not repaired") {
		t.Errorf("exit code %d\n%s", code, out)
	}
	for _, file := range files {
		if !harness.IntactBlob(file) {
			t.Errorf("%s is not repaired", file)
		}
	}
	if b, err := os.ReadFile(filepath.Join(s.Data, "quarantine", "damaged", filepath.Base(files[0])+".json")); err != nil || !strings.Contains(string(b), `"damage": "bytes"`) {
		t.Errorf("in quarantine: %s, %v", b, err)
	}

	s.Upstream.Down(true)
	harness.RotBlob(t, files[2])
	out, code := s.RunWithExitCode(scrub...)
	if code != 1 || !strings.Contains(out, "1 blob damaged in this scrub, 1 not repaired") || !strings.Contains(out, "NOT REPAIRED: example.com/") || !strings.Contains(out, filepath.Base(files[2])) {
		t.Errorf("exit code %d\n%s", code, out)
	}
	if out, _ := s.RunWithExitCode("status", "--server", p.URL); !strings.Contains(out, "NOT REPAIRED: example.com/") || !strings.Contains(out, "everything was read since") {
		t.Errorf("status:\n%s", out)
	}
	var st api.Status
	if out, _ := s.RunWithExitCode("status", "--json", "--server", p.URL); json.Unmarshal([]byte(out), &st) != nil || st.Scrub.Health.Unhealed != 1 || st.Scrub.Health.List[0].Tries == 0 {
		t.Errorf("status:\n%s", out)
	}
	for _, line := range []string{"modmirror_mirror_unhealed_blobs 1", `modmirror_mirror_bad_blobs_total{by="scrub",damage="bytes"} 2`, `modmirror_mirror_bad_blobs_total{by="scrub",damage="missing"} 1`,
		`modmirror_mirror_healed_blobs_total{from="upstream"} 2`, "modmirror_mirror_scrub_period_seconds 2.592e+06", "modmirror_mirror_scrub_stuck 0"} {
		s.WantResponse(p, "/metrics", 200, line)
	}
	p.Kill() // the next process must still know the unrepaired damage
	p = s.Start("--peer-listen", peer)
	poll.WaitFor(t, "the list of damaged blobs to be read", func() bool {
		return strings.Contains(s.WantStatus(p, "/metrics", 200), "modmirror_mirror_unhealed_blobs 1")
	})
	if out, _ := s.RunWithExitCode("status", "--server", p.URL); !strings.Contains(out, "NOT REPAIRED") {
		t.Errorf("status after a restart:\n%s", out)
	}
	s.Upstream.Down(false)
	poll.WaitFor(t, "the healing", func() bool { return harness.IntactBlob(files[2]) })
	if out, code := s.RunWithExitCode(scrub...); code != 0 || !strings.Contains(out, "0 not repaired") {
		t.Errorf("exit code %d\n%s", code, out)
	}
	for path, want := range zips {
		if got := s.WantResponse(p, path, 200, "PK"); got != want {
			t.Errorf("GET %s: other bytes than before", path)
		}
	}
	s.MustStop(p)
	s.WantCleanFsck()
}

// Neither Ctrl-C of the command nor the death of the node ends a scrub; --stop does.
func TestScrubGoesOn(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	peer, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	p := s.Start("--peer-listen", peer)
	for _, path := range []string{"/example.com/quote/@v/v1.2.0.zip", "/example.com/hello/@v/v1.0.0.zip"} {
		s.WantResponse(p, path, 200, "PK")
	}
	scrub := []string{"scrub", "--peer", peer, "--data-dir", s.Data}
	cmd := exec.CommandContext(t.Context(), s.Bin, append(slices.Clone(scrub), "--limit", "10")...)
	cmd.Env = s.Env()
	pipe, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	out := bufio.NewReader(pipe)
	if line, err := out.ReadString('\n'); !strings.HasPrefix(line, "warning: --limit") {
		t.Fatalf("no warning about the low limit: %q, %v", line, err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil { // wait until the command prints something
		t.Fatal(err)
	}
	if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	text, _ := io.ReadAll(out)
	if err := cmd.Wait(); err == nil || !strings.Contains(string(text), "the scrub continues on the node") {
		t.Errorf("Ctrl-C: %v\n%s", err, text)
	}
	asked := func() bool {
		var st api.Status
		out, _ := s.RunWithExitCode("status", "--json", "--server", p.URL)
		return json.Unmarshal([]byte(out), &st) == nil && !st.Scrub.Asked.IsZero()
	}
	poll.WaitFor(t, "the scrub", asked)
	state := filepath.Join(s.Data, "scrub.json")
	poll.WaitFor(t, "the state", func() bool { b, _ := os.ReadFile(state); return strings.Contains(string(b), `"request":`) })
	p.Kill()
	p = s.Start("--peer-listen", peer)
	poll.WaitFor(t, "the scrub after a restart", asked)
	if out, code := s.RunWithExitCode(append(slices.Clone(scrub), "--stop")...); code != 0 {
		t.Errorf("--stop: %d\n%s", code, out)
	}
	poll.WaitFor(t, "the end", func() bool { return !asked() })
	if out, code := s.RunWithExitCode(scrub...); code != 0 || !strings.Contains(out, "2 blobs") {
		t.Errorf("exit code %d\n%s", code, out)
	}
	s.MustStop(p)
	if out, code := s.RunWithExitCode(scrub...); code != 1 || !strings.Contains(out, "modmirror fsck") {
		t.Errorf("of a mirror that is stopped: %d\n%s", code, out)
	}
}

// Without a scrub period, no scrub starts by itself, and the node logs that at its start.
func TestScrubIsOff(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	p := s.Start("--scrub-every", "0")
	poll.WaitFor(t, "the warning", func() bool { return strings.Contains(p.Output(), "--scrub-every 0") })
	if out, _ := s.RunWithExitCode("status", "--server", p.URL); !strings.Contains(out, "only on request") {
		t.Errorf("status:\n%s", out)
	}
	s.MustStop(p)
	if out, code := s.RunWithExitCode(append([]string{"serve", "--scrub-every", "-1h"}, s.Flags()...)...); code != 2 || !strings.Contains(out, "--scrub-every") {
		t.Errorf("a negative period: %d\n%s", code, out)
	}
}

// A blob is damaged on one node of a cluster while the upstream is down. A read after a restart
// finds the damage, and so does a scrub. Clients always get the right bytes, and the node repairs
// the blob from a peer.
func TestRottenBlobInCluster(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	fresh := s.AddRandom(rand.New(rand.NewPCG(5, 6)), "example.com/fresh")
	s.StartNodes()
	s.WaitVoters(3)
	path := harness.ArtifactPath(fresh, artifact.Zip)
	want := s.WantStatus(s.Nodes[0].Process, path, 200)
	s.WaitInSync()
	n := s.Nodes[1]
	var files []string
	s.WaitFor("blob at "+n.Name, func() bool {
		files = harness.StoredBlobs(t, n.Dir)
		return len(files) == 1 && harness.IntactBlob(files[0])
	}, n.Output)
	s.Upstream.Down(true)

	n.Kill()
	harness.RotBlob(t, files[0])
	s.StartNodes(n)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Range", "bytes=100-199")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	part, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil || resp.StatusCode != http.StatusPartialContent || string(part) != want[100:200] {
		t.Errorf("a part of what rots: %s, %d bytes, %v", resp.Status, len(part), err)
	}
	if got := s.WantStatus(n.Process, path, 200); got != want {
		t.Error("other bytes than before")
	}
	s.WaitFor("healed blob", func() bool { return harness.IntactBlob(files[0]) }, n.Output)
	// The node counts a repair after the file is in place.
	waitPageContains(harness.PolicySite{Cluster: s}, n.Process, "/metrics", `modmirror_mirror_healed_blobs_total{from="peer"} 1`)
	// The background repair may still download its own copy, which would replace the file damaged below.
	waitPageContains(harness.PolicySite{Cluster: s}, n.Process, "/metrics", "\nmodmirror_blobs_missing 0\n")

	scrub := []string{"scrub", "--peer", n.Peer, "--cluster-token-file", s.Token}
	if out, code := s.Site.RunWithExitCode(scrub...); code != 0 { // otherwise the node's own first scrub may find the damage made below
		t.Fatalf("exit code %d\n%s", code, out)
	}
	for i, spoil := range []func(){
		func() { harness.RotBlob(t, files[0]) },
		func() {
			if err := os.Truncate(files[0], 100); err != nil {
				t.Fatal(err)
			}
		},
		func() {
			if err := os.Remove(files[0]); err != nil {
				t.Fatal(err)
			}
		},
	} {
		spoil()
		out, code := s.Site.RunWithExitCode(scrub...)
		if code != 0 || !strings.Contains(out, "1 blob damaged in this scrub, 0 not repaired") || !harness.IntactBlob(files[0]) {
			t.Errorf("spoilt the %d. time: exit code %d, healed: %v\n%s", i+1, code, harness.IntactBlob(files[0]), out)
		}
		if got := s.WantStatus(n.Process, path, 200); got != want {
			t.Error("other bytes than before")
		}
	}
	s.WaitInSync()
}
