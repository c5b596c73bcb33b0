//go:build long

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/upstream/git/gittest"
)

// Another node explains a request that waits for a git host, while it runs and afterwards.
func TestRequestsCommand(t *testing.T) {
	t.Parallel()
	const lib = "git.example.test/oss/lib"
	s, h := harness.NewCluster(t, 3), gittest.New(t)
	h.Create("oss/lib", gittest.Commit{Files: map[string]string{"go.mod": "module " + lib + "\n"}, Tags: []string{"v1.0.0"}})

	held := make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	defer release()
	backend, _ := h.Mux.Handler(httptest.NewRequest(http.MethodGet, "/", nil))
	h.Mux.HandleFunc("/oss/lib/info/refs", func(w http.ResponseWriter, r *http.Request) {
		<-held
		backend.ServeHTTP(w, r)
	})

	config := filepath.Join(s.Dir, "modmirror.yaml")
	if err := os.WriteFile(config, []byte("private: [{match: git.example.test}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Source = []string{"--upstream", s.Upstream.URL(), "--sumdb", s.DB.Key(), "--config", config}
	runWithTLS(s, h.Env())
	var token string
	var err error
	s.WaitFor("a token", func() bool { // tokens begin once all nodes have reported their version
		token, _, err = tokenCommand(s, s.Nodes[0], "add", "ci", "--read", "*")
		return err == nil
	}, func() string { return fmt.Sprint(err) })

	a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	ci := &harness.Process{URL: "https://any:" + strings.TrimSpace(token) + "@" + a.Listen, Client: a.Client}
	done := make(chan error, 1)
	go func() {
		_, _, err := harness.CompanyGet(t.Context(), ci, "/"+lib+"/@v/v1.0.0.mod")
		done <- err
	}()

	requests := func(args ...string) (string, int) {
		return s.RunWithExitCode(append([]string{"requests", "--client=ci", "--peer", b.Peer, "--cluster-token-file", s.Token}, args...)...)
	}
	var out string
	s.WaitFor("90% of a second or more for git", func() bool {
		var list api.RequestList
		out, _ = requests("--json")
		if json.Unmarshal([]byte(out), &list) != nil || list.Seconds < 1 {
			return false
		}
		return list.Requests[0].Running && list.Steps[0].Step == trace.Git && list.Steps[0].Seconds >= 0.9*list.Seconds
	}, func() string { return out })

	release()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	want := regexp.MustCompile(`^ci waited \d+s in 1 request, 0 failed: .*git \d+s \(.*\nTIME .*\n.* 200 .*/` + lib + `/.*git@`)
	s.WaitFor(want.String(), func() bool {
		var code int
		out, code = requests("--at", "1m ago")
		return code == 0 && want.MatchString(out)
	}, func() string { return out })

	s.MustStop(c.Process)
	if out, code := requests(); code != 1 || !strings.Contains(out, "node "+c.Name+" is missing") {
		t.Errorf("with a stopped node: got the exit code %d and %q, want 1 and the node's name", code, out)
	}
}
