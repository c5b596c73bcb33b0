package main

import (
	"archive/zip"
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// releaseSite is one node with every feature that adds routes or JSON keys. It stores the versions
// v1.0.0 of example.com/lib, example.com/other and corp.example.test/plans.
type releaseSite struct {
	*harness.Company
	node  *harness.Node
	admin string // token
}

func newReleaseSite(t *testing.T) *releaseSite {
	t.Helper()
	s := &releaseSite{Company: harness.NewCompany(t, 1)}
	s.node = s.Nodes[0]
	s.Data = s.node.Dir
	s.node.Extra = []string{"--bootstrap-expect=1", s.KeyFlag(), s.PrivateFlag(), "--vulndb", s.writeVulnDB(),
		"--webhook-secret-file", s.Write("webhook-secret", strings.Repeat("s", 32))}
	stored := []module.Version{s.AddPublic("lib"), s.AddPublic("other"), s.AddPrivate("plans")}
	s.Upstream.Alias("example.com/lib", "main", "v1.0.0")
	s.StartNodes()
	s.WaitTreeSize(s.node.Process)
	s.admin = strings.TrimSpace(s.MustRun(s.ArgsFor(s.node, "token", "add", "admin", "--admin", "--read", "*")...))
	client := harness.CompanyLogin(s.node.Process, s.admin)
	for _, m := range stored {
		for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			s.WantStatus(client, harness.ArtifactPath(m, kind), http.StatusOK)
		}
	}
	s.WaitSigned(client, int64(len(stored)))
	s.WaitStatus(client, "/vulndb/index/modules.json", http.StatusOK)
	return s
}

func (s *releaseSite) writeVulnDB() string {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for name, text := range map[string]string{
		"index/db.json":        `{"modified":"2030-01-01T00:00:00Z"}`,
		"index/modules.json":   `[{"path":"example.com/lib","vulns":[{"id":"GO-2030-0001"}]}]`,
		"ID/GO-2030-0001.json": `{"id":"GO-2030-0001","summary":"a flaw","affected":[{"package":{"ecosystem":"Go","name":"example.com/lib"},"versions":["1.0.0"]}]}`,
	} {
		f, err := w.Create(name)
		if err == nil {
			_, err = io.WriteString(f, text)
		}
		if err != nil {
			s.T.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		s.T.Fatal(err)
	}
	return s.Write("vulndb.zip", b.String())
}

// request asks the client port with the admin token.
func (s *releaseSite) request(method, path string) (*http.Response, []byte) {
	s.T.Helper()
	req, err := http.NewRequestWithContext(s.T.Context(), method, s.node.URL+path, nil)
	if err != nil {
		s.T.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+s.admin)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()
	if path == "/events" { // a stream without an end
		return resp, nil
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	return resp, body
}
