//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// The go command gets the same go.sum below /uncompressed, with a prefix, a login and the own
// checksum database. The ledger and a removal see these zips like any others.
func TestUncompressedWithTheGoCommand(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 1)
	text := strings.Repeat("// This line compresses well.\n", 500)
	public := s.Add(harness.CompanyArchive("example.com/Lib") + text)
	private := s.Vault.Add(harness.CompanyArchive(harness.CompanyHost+"/pay") + text)
	s.Source = append(s.Source, s.KeyFlag(), s.PrivateFlag(), "--path-prefix", "/repository/go", "--require-login",
		"--low-disk", "0", "--bootstrap-expect", "1")
	runWithTLS(s.Cluster, nil)
	n := s.Nodes[0]
	token := strings.TrimSpace(s.MustRun(s.ArgsFor(n, "token", "add", "laptop", "--read", harness.CompanyHost)...))
	login := harness.CompanyLogin(n.Process, token)
	s.WaitSigned(login, 0)
	s.Write("netrc", "machine "+n.Listen+" login any password "+token+"\n")
	headers := s.Write("headers", n.URL+"\n\nAuthorization: Bearer "+token+"\n\n")
	s.WantStatus(n.Process, "/uncompressed/example.com/!lib/@v/v1.0.0.zip", http.StatusUnauthorized)

	graph := []module.Version{public, private}
	for proxy, auth := range map[string]string{
		"/uncompressed":                "netrc",
		"/repository/go/uncompressed/": "sh -c 'cat " + headers + "'",
	} {
		l := s.Laptop(n.URL+proxy, graph, "GOAUTH="+auth)
		if err := l.Download(); err != nil {
			t.Fatal(err)
		}
		s.WantContains(l.GoSum(), s.Record(public), s.Record(private))
		zips := filepath.Join(l.Home, "go", "pkg", "mod", "cache", "download")
		s.WantContains(harness.ReadFile(t, filepath.Join(zips, private.Path, "@v", "v1.0.0.zip")), text)
	}
	who := func() string { return s.MustRun(s.ArgsFor(n, "who", public.Path)...) }
	s.WaitFor("a row in the ledger", func() bool { return strings.Contains(who(), "token laptop") }, who)

	dir := filepath.Join(n.Dir, "uncompressed")
	waitFiles := func(want int) {
		t.Helper()
		count := func() bool { files, _ := os.ReadDir(dir); return len(files) == want }
		s.WaitFor(fmt.Sprint(want, " repacked zips"), count, n.Output)
	}
	waitFiles(2)
	s.MustRun(s.ArgsFor(n, "remove", public.String(), "--reason", "has a password")...)
	s.WantResponse(login, "/uncompressed/example.com/!lib/@v/v1.0.0.zip", http.StatusForbidden, "was removed")
	waitFiles(1)

	// An info announces the request for the zip.
	next := s.Add(harness.CompanyArchive("example.com/next") + text)
	s.WantStatus(login, "/"+next.Path+"/@v/v1.0.0.zip", http.StatusOK)
	s.WantStatus(login, "/uncompressed/"+next.Path+"/@v/v1.0.0.info", http.StatusOK)
	waitFiles(2)
}
