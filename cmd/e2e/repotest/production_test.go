package repotest

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/oidc/oidctest"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate/cluster"
)

// Three nodes with deploy/production.yaml form a cluster without problems. The test replaces only
// addresses, directories and the name of each node.
func TestProductionSettings(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	lib := s.AddPublic("lib")
	provider := oidctest.New(t, oidctest.Behavior{})
	bucket := httptest.NewServer(&buckettest.Handler{Memory: new(buckettest.Memory)})
	t.Cleanup(bucket.Close)

	authority, roots := harness.NewAuthority(t, s.Dir), x509.NewCertPool()
	authority.Server("tls")
	roots.AddCert(authority.Cert)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}

	var settings string
	for _, n := range s.Nodes {
		settings = strings.NewReplacer(
			"node-id: a", "node-id: "+n.Name, "/etc/modmirror", productionSecrets(t, s), "/var/lib/modmirror", n.Dir,
			"a.example.com:3001", s.Nodes[0].Peer, "b.example.com:3001", s.Nodes[1].Peer, "c.example.com:3001", s.Nodes[2].Peer,
			"https://sso.example.com", provider.URL, "https://s3.example.com", bucket.URL,
		).Replace(harness.ReadDeploy(t, "production.yaml"))

		s.LaunchWith(n, append([]string{"--config", s.Write(n.Name+".yaml", settings), "--peer-listen", n.Peer}, s.Source...)...)
		n.URL, n.Client = "https://"+n.Listen, &http.Client{Transport: transport}
	}
	for _, n := range s.Nodes {
		if err := n.WaitReady(time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	s.WaitVoters(3)

	first := s.Nodes[0]
	s.WaitStatus(first.Process, harness.ArtifactPath(lib, artifact.Zip), http.StatusOK)
	s.WaitStatus(first.Process, harness.CompanyDB+"/lookup/"+lib.String(), http.StatusOK) // needs the bucket
	s.WantStatus(first.Process, "/git.example.com/team/app/@v/list", http.StatusUnauthorized)
	s.WaitView(first, "no problems", func(v cluster.View) bool { return len(v.Problems) == 0 })

	withOptions := regexp.MustCompile(`(?m)^#(\w)`).ReplaceAllString(settings, "$1")
	out, code := s.Site.RunWithExitCode(append([]string{"config", "check", "--config", s.Write("all.yaml", withOptions)}, s.Source...)...)
	if code != 0 || strings.Contains(out, "warning") {
		t.Errorf("with the optional settings, config check exits with %d:\n%s", code, out)
	}
}

// productionSecrets returns a new directory with the files that production.yaml names.
func productionSecrets(t *testing.T, s *harness.Company) string {
	files := map[string]string{
		"cluster-token":   harness.ReadFile(t, s.Token),
		"sumdb/sumdb.key": harness.ReadFile(t, s.Key.File),
		"tls.crt":         harness.ReadFile(t, filepath.Join(s.Dir, "tls.pem")),
		"tls.key":         harness.ReadFile(t, filepath.Join(s.Dir, "tls.key")),
	}
	for _, name := range []string{"git-token", "webhook-secret", "signin-secret", "bucket-access-key", "bucket-secret-key"} {
		files[name] = "a-secret-for-the-test"
	}

	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "sumdb"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
