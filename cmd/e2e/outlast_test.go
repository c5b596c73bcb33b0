//go:build long

package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// spoilFirstAnswers returns the URL of a proxy for target. It fails the first request for each path,
// in several ways in turn.
func spoilFirstAnswers(t *testing.T, target string) string {
	u, err := url.Parse(target)
	if err != nil {
		t.Fatal(err)
	}

	var mu sync.Mutex
	seen := map[string]bool{}
	proxy := httputil.NewSingleHostReverseProxy(u)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		again, turn := seen[r.URL.Path], len(seen)
		seen[r.URL.Path] = true
		mu.Unlock()

		switch {
		case again:
			proxy.ServeHTTP(w, r)
		case strings.HasSuffix(r.URL.Path, ".zip"):
			w.Header().Set("Content-Length", "100000")
			w.Write(make([]byte, 50000))
		case turn%3 == 0:
			panic(http.ErrAbortHandler)
		default:
			w.WriteHeader([]int{http.StatusTooManyRequests, http.StatusBadGateway}[turn%3-1])
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestImportAndWarmOutlastSingleFaults(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	all := []module.Version{releaseMoved(s, "example.com/a@v1.0.0"), releaseMoved(s, movePrivate+"/b@v1.0.0")}
	p := s.Start(moveConfig(s, ", read: anyone")...)
	goSum := s.Write(s.Dir+"/go.sum", goSumOf(s, all...))

	out := s.WantExit(s.ImportCommand(spoilFirstAnswers(t, s.Old.URL()), "--go-sum", goSum, "--jobs", "1"), 0,
		"2 imported")
	wantStored(s, p, all...)
	out += s.WantExit(s.Command(s.Bin, "warm", goSum, "--server", spoilFirstAnswers(t, p.URL), "--jobs", "1"), 0, "2 already stored")

	nowhere, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	out += s.WantExit(s.ImportCommand("http://"+nowhere), 1, "connection refused")
	out += s.WantExit(s.Command(s.Bin, "warm", goSum, "--server", nowhere), 1, "see --server")
	if strings.Contains(out, "waiting") {
		t.Errorf("a single fault or a wrong address causes a wait:\n%s", out)
	}
}

// startUntilWaiting starts cmd, and returns when it says that it waits for the mirror.
func startUntilWaiting(t *testing.T, cmd *exec.Cmd) (stdout *bytes.Buffer, stderr io.Reader) {
	stdout = new(bytes.Buffer)
	cmd.Stdout = stdout
	pipe, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}

	lines, all := bufio.NewReader(pipe), ""
	for !strings.Contains(all, "waiting up to 35s for the mirror at ") {
		line, err := lines.ReadString('\n')
		if all += line; err != nil {
			t.Fatalf("%s did not wait:\n%s%s", cmd, all, stdout)
		}
	}
	return stdout, lines
}

func TestLongCommandsOutlastARestart(t *testing.T) {
	for name, c := range map[string]struct {
		args      []string
		want      string
		interrupt bool
	}{
		"import":    {[]string{"import", "store"}, `"imported":1`, false},
		"export":    {[]string{"export", "out.tar", "go.sum"}, `"versions":1`, false},
		"interrupt": {[]string{"import", "store"}, `"complete":false`, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMoveSite(t)
			mv := stockOld(s, "example.com/a@v1.0.0")
			s.Write(s.Dir+"/go.sum", goSumOf(s, mv))
			s.Upstream.AddZip(mv, s.Old.Artifact(mv, artifact.Zip), s.Old.Artifact(mv, artifact.Mod), s.Old.Artifact(mv, artifact.Info))
			address, err := harness.FreeAddress()
			if err != nil {
				t.Fatal(err)
			}

			first := s.Start("--peer-listen", address)
			s.Upstream.Mount("/sumdb/"+harness.DatabaseName, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if strings.Contains(r.URL.Path, mv.Path) {
					first.Kill()
				}
				s.DB.ServeHTTP(w, r)
			}))

			cmd := s.Command(s.Bin, append(c.args, "--data-dir", s.Data, "--json")...)
			stdout, stderr := startUntilWaiting(t, cmd)
			if !c.interrupt {
				s.Start("--peer-listen", address)
			} else if err := cmd.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}

			rest, _ := io.ReadAll(stderr)
			failed := cmd.Wait() != nil
			var report bytes.Buffer
			err = json.Compact(&report, stdout.Bytes())
			if failed != c.interrupt || err != nil || !strings.Contains(report.String(), c.want) || bytes.Contains(rest, []byte("waiting")) {
				t.Errorf("failed: %v; want %s, and no second line about the wait:\n%s%s", failed, c.want, stdout, rest)
			}
		})
	}
}
