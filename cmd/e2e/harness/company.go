package harness

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/mirrortest"
	"modmirror/sumdb/own"
	"modmirror/sumdb/sumdbtest"
)

// Names used by a [Company]. The name of its checksum database contains a slash, to test that the
// mirror routes requests for such names correctly.
const (
	CompanyName = "sum.company.test/go"
	CompanyDB   = "/sumdb/" + CompanyName
	CompanyHost = "corp.example.test" // host name of the private modules in Company.Vault
)

// Company is a site with a signing key and a second module proxy, Vault, which serves private
// modules.
type Company struct {
	PolicySite
	Key   *own.Key
	Vault *mirrortest.Upstream
}

// NewCompany creates a company with the given number of nodes, without starting them. To test a
// single mirror, pass 0 and call [Site.Start].
func NewCompany(t *testing.T, size int) *Company {
	t.Helper()
	s := &Company{PolicySite: PolicySite{NewCluster(t, size)}, Vault: mirrortest.New()}
	t.Cleanup(s.Vault.Close)

	var err error
	if s.Key, err = own.CreateKey(CompanyName, filepath.Join(s.Dir, "sumdb.key"), ""); err != nil {
		t.Fatal(err)
	}

	s.AddTestModules()
	return s
}

// KeyFlag returns the flag that gives a node the signing key.
func (s *Company) KeyFlag() string { return "--own-sumdb-key-file=" + s.Key.File }

// PrivateFlag writes a configuration file and returns the --config flag for it. Its "private"
// setting contains the given entries, followed by two for s.Vault. Modules under CompanyHost/open
// can be read without a token.
func (s *Company) PrivateFlag(more ...string) string {
	entries := append(more, fmt.Sprintf("{match: %s, upstream: %q}", CompanyHost, s.Vault.URL()),
		fmt.Sprintf("{match: %s/open, upstream: %q, read: anyone}", CompanyHost, s.Vault.URL()))
	return "--config=" + s.Write("modmirror.yaml", "private: ["+strings.Join(entries, ", ")+"]\n")
}

// CompanyArchive returns v1.0.0 of a small module in txtar form.
func CompanyArchive(path string) string {
	return path + "@v1.0.0\n-- go.mod --\nmodule " + path + "\n-- a.go --\npackage a\n"
}

// AddPublic adds the module example.com/name to the upstream and its database.
func (s *Company) AddPublic(name string) module.Version {
	return s.Add(CompanyArchive("example.com/" + name))
}

// AddPrivate adds a module under [CompanyHost] to the private proxy.
func (s *Company) AddPrivate(name string) module.Version {
	return s.Vault.Add(CompanyArchive(CompanyHost + "/" + name))
}

// Record returns the go.sum lines of a public or private module version.
func (s *Company) Record(m module.Version) string {
	zip, mod := s.Upstream.Sums(m)
	if zip == "" {
		zip, mod = s.Vault.Sums(m)
	}
	return sumdbtest.Text(m, zip, mod)
}

// WaitTreeSize waits until p serves a signed tree head, and returns its number of records.
func (s *Company) WaitTreeSize(p *Process) int64 {
	s.T.Helper()
	verifier, err := note.NewVerifier(s.Key.Verifier)
	if err != nil {
		s.T.Fatal(err)
	}

	s.WaitStatus(p, CompanyDB+"/supported", http.StatusOK)
	head, err := note.Open([]byte(s.WantStatus(p, CompanyDB+"/latest", http.StatusOK)), note.VerifierList(verifier))
	if err != nil {
		s.T.Fatal(err)
	}

	tree, err := tlog.ParseTree([]byte(head.Text))
	if err != nil {
		s.T.Fatal(err)
	}
	return tree.N
}

// WaitSigned waits until the latest signed tree head served by p has the given number of records.
func (s *Company) WaitSigned(p *Process, records int64) {
	s.T.Helper()
	s.WaitFor(fmt.Sprint("head of ", records, " records"),
		func() bool { return s.WaitTreeSize(p) == records },
		func() string { return fmt.Sprint("it has ", s.WaitTreeSize(p)) })
}

// AddReadToken creates a token on the single-node mirror that may read the modules matching the
// given pattern.
func (s *Company) AddReadToken(name, pattern string) string {
	s.T.Helper()
	return strings.TrimSpace(s.MustRun("token", "add", name, "--read", pattern, "--data-dir", s.Data))
}

// CompanyLogin returns a copy of p whose URL carries the token.
func CompanyLogin(p *Process, token string) *Process {
	return &Process{URL: strings.Replace(p.URL, "://", "://any:"+token+"@", 1), Client: p.Client, logFile: p.logFile}
}

// CompanyGet sends a GET request. Headers are given as alternating names and values. It may be
// called from any goroutine.
func CompanyGet(ctx context.Context, p *Process, path string, header ...string) (*http.Response, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL+path, nil)
	if err != nil {
		return nil, nil, err
	}
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}

	resp, err := p.HTTP().Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, body, err
}
