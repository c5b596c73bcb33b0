//go:build slow

package e2e

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

func numberedLines(n int, format string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

// The most costly input of each kind arrives at the same time, and the node stays below 512 MiB.
// The race detector would multiply its memory.
func TestCostlyInputAtOnce(t *testing.T) {
	const secret = "0123456789abcdef"
	s := newMoveSite(t)
	type call struct {
		path, body string // with a body, it is a POST
		statuses   []int
	}
	var calls []call
	repeat := func(n int, path, body string, statuses ...int) {
		calls = append(calls, slices.Repeat([]call{{path, body, statuses}}, n)...)
	}
	publish := func(path, version, goMod string, zip []byte) module.Version {
		mv := module.Version{Path: "example.com/" + path, Version: version}
		if zip == nil {
			zip = mirrortest.HonestZip(mv)
		}
		s.Upstream.AddZip(mv, zip, []byte("module "+mv.Path+"\n"+goMod), nil)
		zipSum, modSum := s.Upstream.Sums(mv)
		s.DB.Add(mv, zipSum, modSum)
		return mv
	}

	// Module authors and their upstream.
	publish("retracts", "v1.0.0", "", nil)
	publish("retracts", "v1.1.0", strings.Repeat("// a reason\n", 40_000)+"retract (\n"+numberedLines(19_000, "v0.0.%d\n")+")\n", nil)
	repeat(100, "/example.com/retracts/@v/list", "", 200)
	list := numberedLines(170_000, "v0.0.%d\n")
	for i := range 4 {
		huge := publish(fmt.Sprint("huge", i), "v1.0.0", strings.Repeat("x\n", 8<<20-100), nil)
		repeat(8, harness.ArtifactPath(huge, artifact.Mod), "", 200)
		repeat(1, "/warm", huge.String(), 422, 503)
		s.Upstream.Status(fmt.Sprintf("/example.com/long%d/@v/list", i), 200, list)
		repeat(2, fmt.Sprintf("/example.com/long%d/@v/list", i), "", 200)
	}
	many := module.Version{Path: "example.com/many", Version: "v1.0.0"}
	publish("many", many.Version, "", mirrortest.ManyEntries(many, 210_000))
	repeat(1, harness.ArtifactPath(many, artifact.Zip), "", 200)
	tooMany := publish("toomany", "v1.0.0", "", nil)
	s.Upstream.AddZip(tooMany, mirrortest.ManyEntries(tooMany, 250_000), s.Upstream.Artifact(tooMany, artifact.Mod), nil)
	repeat(1, harness.ArtifactPath(tooMany, artifact.Zip), "", 403)

	// Clients.
	repeat(4, "/warm", "module m\n"+strings.Repeat("x\n", 2<<20), 400, 503)
	repeat(4, "/warm", "module m\n"+strings.Repeat("x\n", 49_000), 400, 503)
	repeat(2, "/warm", numberedLines(190_000, "example.com/denied v1.0.%d\n"), 400, 503)
	repeat(8, "/webhook", `{"changes":[`+strings.Repeat("{},", 1<<20)+"{}]}", 400, 503)
	repeat(12, "/webhook", `{"changes":[`+strings.Repeat("{},", 190_000)+"{}]}", 200, 503)

	// Feeds.
	rules := "rules:\n- deny: example.com/denied\n- deny: example.com/retracts\n  versions: v1.1.0\n"
	feeds := ""
	for i, text := range []string{
		`{"vulns":[` + strings.Repeat("{},", 5<<20) + "{}]}",
		`{"vulns":[` + strings.Repeat("{},", 120_000) + "{}]}",
		`{"id":"A","details":"` + strings.Repeat("a ", 7<<20) + `","affected":[{"package":{"name":"a.example/m"}}]}`,
		strings.Repeat(`{"id":"A","affected":[{"package":{"name":"a.example/m"},"versions":[`+numberedLines(200_000, `"1.0.%d",`)+`"2"]}]}`, 6),
	} {
		var b bytes.Buffer
		z := zip.NewWriter(&b)
		w, _ := z.Create("a.json")
		io.WriteString(w, text)
		z.Close()
		feeds += "- advisories: " + s.Write(fmt.Sprintf("%s/feed%d.zip", s.Dir, i), b.String()) + "\n"
	}

	p := s.Start("--webhook-secret-file", s.Write(s.Dir+"/secret", secret))
	token, err := s.Command(s.Bin, "token", "add", "ci", "--read", "example.com/none", "--data-dir", s.Data).Output()
	if err != nil {
		t.Fatal(err)
	}
	s.WantExit(s.Command(s.Bin, "policy", "apply", s.Write(s.Dir+"/policy", rules+feeds), "--skip-feed-check", "--data-dir", s.Data), 0)
	var g sync.WaitGroup
	for _, c := range calls {
		g.Go(func() {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL+c.path, strings.NewReader(c.body))
			if c.body != "" {
				req.Method = http.MethodPost
			}
			req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
			req.Header.Set("X-Gitlab-Token", secret)
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Errorf("%s: %v", c.path, err)
				return
			}
			defer resp.Body.Close()
			start, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
			if _, err := io.Copy(io.Discard, resp.Body); err != nil || !slices.Contains(c.statuses, resp.StatusCode) {
				t.Errorf("%s with %.30q: %d %s, %v; want %v", c.path, c.body, resp.StatusCode, start, err, c.statuses)
			}
		})
	}
	g.Wait()
	s.WantResponse(p, "/example.com/retracts/@latest", 200, "v1.0.0")
	peak, err := harness.StatusField(p.Cmd.Process.Pid, "VmHWM")
	if t.Logf("peak: %.0f MiB", peak/1024); err != nil || peak > 480<<10 {
		t.Errorf("the node took %.0f MiB, %v", peak/1024, err)
	}
}
