package e2e

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
)

// Private modules come from a proxy that needs a token, and from a directory. Then both sources
// and the node that fetched are gone. A client with empty caches gets the same modules from the
// other nodes. No private name reaches the public upstream or the checksum database.
func TestPrivateModulesOfCluster(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	proxy, tree := mirrortest.New(), mirrortest.New()
	defer proxy.Close()
	defer tree.Close()
	proxy.Add("corp.example.com/Plans@v1.0.0\n-- go.mod --\nmodule corp.example.com/Plans\n\ngo 1.21\n\nrequire (\n\tcorp.example.com/local/lib v1.2.0\n\texample.com/hello v1.0.0\n)\n-- plans.go --\npackage plans\n")
	tree.Add("corp.example.com/local/lib@v1.3.0\n-- go.mod --\nmodule corp.example.com/local/lib\n-- lib.go --\npackage lib\n")
	tree.Add("corp.example.com/local/lib@v1.2.0\n-- go.mod --\nmodule corp.example.com/local/lib\n-- lib.go --\npackage lib\n")
	dir := filepath.Join(s.Dir, "modules")
	if err := tree.WriteTree(dir); err != nil {
		t.Fatal(err)
	}
	behind := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer s3cret" {
			http.Error(w, "log in", http.StatusUnauthorized)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer behind.Close()
	settings := "private:\n- {match: corp.example.com, upstream: " + behind.URL + ", token-file: " + filepath.Join(s.Dir, "token") + ", read: anyone}\n" +
		"- {match: corp.example.com/local, upstream: \"file://" + dir + "\", read: anyone}\n"
	for name, text := range map[string]string{"modmirror.yaml": settings, "token": "s3cret\n"} {
		if err := os.WriteFile(filepath.Join(s.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// A follower learns the last commits of a killed leader only after the election, so it must retry.
	s.Source = append(s.Source, "--config", filepath.Join(s.Dir, "modmirror.yaml"), "--retry-for", "30s")
	s.Client = []string{"GONOSUMDB=corp.example.com", "GONOPROXY=none"}
	s.StartNodes()
	s.WaitVoters(3)

	const app = "module app\n\ngo 1.21\n\nrequire corp.example.com/Plans v1.0.0\n"
	first := s.Nodes[0]
	s.WaitStatus(first.Process, "/corp.example.com/!plans/@v/v1.0.0.info", http.StatusOK) // the cluster's log begins once all nodes know it
	sum, err := s.Download(first.URL, app)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []string{"corp.example.com/Plans v1.0.0 h1:", "corp.example.com/local/lib v1.2.0 h1:", "example.com/hello v1.0.0 h1:"} {
		if !strings.Contains(sum, m) {
			t.Errorf("go.sum lacks %s\n%s", m, sum)
		}
	}
	s.Upstream.Down(true) // a private module needs neither the public upstream nor the checksum database
	s.WantStatus(s.Nodes[1].Process, "/corp.example.com/local/lib/@v/v1.3.0.zip", http.StatusOK)
	behind.Close()
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	first.Kill()
	for _, n := range s.Nodes[1:] {
		if again, err := s.Download(n.URL, app); err != nil || again != sum {
			t.Errorf("through %s: %v\n%s\nwant\n%s", n.Name, err, again, sum)
		}
	}
	if st := s.WantResponse(s.Nodes[1].Process, "/status", http.StatusOK, `"corp.example.com/local"`); strings.Contains(st, s.Dir+"/token") {
		t.Errorf("the status names the file of the credential: %s", st)
	}
	if n := s.UpstreamRequests("corp.example.com"); n != 0 {
		t.Errorf("the public upstream was asked %d times about private modules", n)
	}
	for _, n := range s.Nodes {
		if strings.Contains(n.Output(), "s3cret") {
			t.Errorf("the log of %s has the token", n.Name)
		}
	}
}
