//go:build bench && linux

package bench

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// TestBenchScrub is run by `make bench-scrub`. It measures a client's wait for a damaged blob, the
// speed of a scrub, and its idle cost. It needs only sha256sum and dd.
func TestBenchScrub(t *testing.T) {
	var rows []harness.Row
	add := func(r harness.Row) {
		rows = append(rows, r)
		fmt.Printf("%s: %v %v\n", r.What, r.Peer, r.Mirror)
	}
	const rounds = 5
	sizes := []int{50_000, 7_340_000, 64_200_000}
	s := harness.NewCluster(t, 3)
	s.UsePlainBinary()
	var zips []module.Version
	for i, size := range sizes {
		zips = append(zips, addSized(s.Site, fmt.Sprintf("example.com/zip%d", i), size))
	}
	s.StartNodes()
	s.WaitVoters(3)
	single := harness.NewSite(t)
	single.UsePlainBinary()
	for i, size := range sizes {
		addSized(single, fmt.Sprintf("example.com/zip%d", i), size)
	}
	alone := single.Start()
	for i, m := range zips {
		path := harness.ArtifactPath(m, artifact.Zip)
		ref := artifact.RefOf([]byte(s.WantStatus(s.Nodes[0].Process, path, 200)))
		single.WantStatus(alone, path, 200)
		n := s.Nodes[1]
		s.WaitFor("blob at "+n.Name, func() bool { return harness.IntactBlob(storedBlob(n.Dir, ref)) }, n.Output)
		s.WantStatus(n.Process, path, 200)
		var whole, peer, upstream harness.Samples
		for range rounds {
			whole = append(whole, timed(t, n.URL+path))
			tearBlob(t, storedBlob(n.Dir, ref))
			peer = append(peer, timed(t, n.URL+path))
			tearBlob(t, storedBlob(single.Data, ref))
			upstream = append(upstream, timed(t, alone.URL+path))
		}
		what := fmt.Sprintf("GET of a zip of %.3g MB that has rotted, healed from ", float64(sizes[i])/1e6)
		if sizes[i] <= 64<<10 {
			what = fmt.Sprintf("GET of a zip of %.3g MB, in memory, whose blob has rotted, healed from ", float64(sizes[i])/1e6)
		}
		add(harness.Row{What: what + "a peer, ms (compared with an intact one)", Peer: whole, Mirror: peer, Aim: harness.Aim{}})
		add(harness.Row{What: what + "the upstream, ms (compared with an intact one)", Peer: whole, Mirror: upstream, Aim: harness.Aim{}})
	}

	var files []string
	total := 0.0
	for i := range 30 {
		m := addSized(single, fmt.Sprintf("example.com/many%d", i), 7_340_000)
		single.WantStatus(alone, harness.ArtifactPath(m, artifact.Zip), 200)
	}
	files = harness.StoredBlobs(t, single.Data)
	for _, f := range files {
		if fi, err := os.Stat(f); err == nil {
			total += float64(fi.Size())
		}
	}
	single.MustStop(alone)
	port, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	alone = single.Start("--peer-listen", port)
	var sum, scrub harness.Samples
	for range rounds {
		for _, f := range files { // drop them from the page cache
			if out, err := exec.Command("dd", "if="+f, "iflag=nocache", "count=0", "status=none").CombinedOutput(); err != nil {
				t.Fatalf("dd: %v\n%s", err, out)
			}
		}
		begin := time.Now()
		if out, err := exec.Command("sha256sum", files...).CombinedOutput(); err != nil {
			t.Fatalf("sha256sum: %v\n%s", err, out)
		}
		sum = append(sum, total/1e6/time.Since(begin).Seconds())
		scrub = append(scrub, total/1e6/scrubOnce(single, alone, port).Seconds())
	}
	add(harness.Row{What: fmt.Sprintf("scrub of %.0f MB in %d blobs, MB/s (compared with sha256sum)", total/1e6, len(files)), Peer: sum, Mirror: scrub, Aim: ratioAtLeast(0.9)})
	single.MustStop(alone)

	var off, on harness.Samples
	for range rounds {
		off = append(off, idleCost(single, "--scrub-every", "0"))
		on = append(on, idleCost(single))
	}
	add(harness.Row{What: "an idle node, CPU, % of one core (compared with --scrub-every 0)", Peer: off, Mirror: on, Aim: harness.Aim{}})
	fmt.Println()
	harness.WriteTable(os.Stdout, "compared with", "modmirror", rows)
}

// addSized adds a module with an incompressible zip of about size bytes.
func addSized(s *harness.Site, path string, size int) module.Version {
	m := module.Version{Path: path, Version: "v1.0.0"}
	data := make([]byte, size-600)
	_, _ = rand.NewChaCha8([32]byte([]byte(fmt.Sprintf("%-32.32s", path)))).Read(data) // never fails
	mod := fmt.Sprintf("module %s\n\ngo 1.21\n", path)
	s.Upstream.AddZip(m, mirrortest.Zip(m, map[string]string{"go.mod": mod, "data.bin": string(data)}), []byte(mod), nil)
	zip, sum := s.Upstream.Sums(m)
	s.DB.Add(m, zip, sum)
	return m
}

func storedBlob(data string, ref artifact.Ref) string {
	h := ref.Digest.String()
	return filepath.Join(data, "blobs", "sha256", h[:2], h)
}

// tearBlob flips a bit of a blob, in a way that makes a running node verify the blob again.
func tearBlob(t *testing.T, file string) {
	t.Helper()
	harness.RotBlob(t, file)
	if err := os.Chtimes(file, time.Time{}, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// timed returns the milliseconds that a GET takes. The GET must succeed.
func timed(t *testing.T, url string) float64 {
	t.Helper()
	begin := time.Now()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if n, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != 200 || n != resp.ContentLength {
		t.Fatalf("GET %s: %s, %d bytes, %v", url, resp.Status, n, err)
	}
	return float64(time.Since(begin).Microseconds()) / 1e3
}

// scrubOnce runs a scrub on a node, and returns the duration that the node reports.
func scrubOnce(s *harness.Site, p *harness.Process, peer string) time.Duration {
	s.T.Helper()
	out, code := s.RunWithExitCode("scrub", "--json", "--peer", peer, "--data-dir", s.Data)
	if code != 0 {
		s.T.Fatalf("scrub: %d\n%s", code, out)
	}
	var st api.Status
	if err := json.Unmarshal([]byte(s.WantStatus(p, "/status", 200)), &st); err != nil {
		s.T.Fatal(err)
	}
	return st.Scrub.Ended.Sub(st.Scrub.Done)
}

// idleCost returns the CPU use of a node without requests, in percent of a processor.
func idleCost(s *harness.Site, args ...string) float64 {
	s.T.Helper()
	p := s.Start(args...)
	defer s.MustStop(p)
	pids := []int{p.Cmd.Process.Pid}
	time.Sleep(2 * time.Second) // skip the work at startup
	const span = 4 * time.Second
	before, err := harness.CPUOf(pids)
	if err != nil {
		s.T.Fatal(err)
	}
	time.Sleep(span) // the measured idle time
	after, err := harness.CPUOf(pids)
	if err != nil {
		s.T.Fatal(err)
	}
	return 100 * (after - before).Seconds() / span.Seconds()
}
