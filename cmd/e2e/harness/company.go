package harness

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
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

// Names used by a [Company]. The name of its checksum database includes a path, because that is the
// harder case for the HTTP router.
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

	s.Source = append(s.Source, "--raft-profile", "lan")
	s.Load()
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

// Signed returns the number of records in the latest signed tree head served by p.
func (s *Company) Signed(p *Process) int64 {
	s.T.Helper()
	verifier, err := note.NewVerifier(s.Key.Verifier)
	if err != nil {
		s.T.Fatal(err)
	}

	s.Becomes(p, CompanyDB+"/supported", http.StatusOK)
	head, err := note.Open([]byte(s.Want(p, CompanyDB+"/latest", http.StatusOK)), note.VerifierList(verifier))
	if err != nil {
		s.T.Fatal(err)
	}

	tree, err := tlog.ParseTree([]byte(head.Text))
	if err != nil {
		s.T.Fatal(err)
	}
	return tree.N
}

// AwaitSigned waits until the latest signed tree head served by p has the given number of records.
func (s *Company) AwaitSigned(p *Process, records int64) {
	s.T.Helper()
	s.Await(fmt.Sprint("head of ", records, " records"), func() bool { return s.Signed(p) == records }, func() string { return fmt.Sprint("it has ", s.Signed(p)) })
}

// Reader creates a token on the single-node mirror that may read the modules matching the given
// pattern.
func (s *Company) Reader(name, right string) string {
	s.T.Helper()
	return strings.TrimSpace(s.Does("token", "add", name, "--read", right, "--data-dir", s.Data))
}

// CompanyLogin returns a copy of p whose URL carries the token.
func CompanyLogin(p *Process, token string) *Process {
	return &Process{URL: strings.Replace(p.URL, "://", "://any:"+token+"@", 1), Client: p.Client, log: p.log}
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

// CompanyLaptop is a home directory with a project and empty caches.
type CompanyLaptop struct {
	t    *testing.T
	Home string
	At   place // the machine that runs the commands; nil means the local one
	env  []string
}

// Laptop returns a client whose only Go settings are GOPROXY, GOSUMDB and the variables in env. It
// uses the site's netrc file and trusts its certificate authority.
func (s *Company) Laptop(proxy string, require []module.Version, env ...string) *CompanyLaptop {
	s.T.Helper()
	l := &CompanyLaptop{t: s.T, Home: s.T.TempDir()}
	l.env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.Home, NoInternet, "NETRC=" + filepath.Join(s.Dir, "netrc"),
		"SSL_CERT_FILE=" + filepath.Join(s.Dir, "ca.pem"), "GOPROXY=" + proxy, "GOSUMDB=" + s.Key.Verifier}, env...)

	// Go 1.16 has no module graph pruning, so the go command reads every go.mod in the graph.
	gomod := "module app\n\ngo 1.16\n"
	for _, m := range require {
		gomod += "require " + m.Path + " " + m.Version + "\n"
	}

	// Turn telemetry off. Its process would write to the home directory after the go command exits.
	for name, text := range map[string]string{"app/go.mod": gomod, ".config/go/telemetry/mode": "off"} {
		name = filepath.Join(l.Home, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			s.T.Fatal(err)
		}
	}

	// Make the read-only module cache removable. If that fails, TempDir's cleanup reports it.
	s.T.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", l.Home).Run() })
	return l
}

// Run runs the go command, and returns an error unless it succeeds and its output contains want.
func (l *CompanyLaptop) Run(args, want string, env ...string) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	defer cancel()

	cmd := commandAt(ctx, l.At, "go", strings.Fields(args)...)
	cmd.Dir, cmd.Env = filepath.Join(l.Home, "app"), slices.Concat(l.env, env)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
		return fmt.Errorf("go %s: %v, want %q\n%s", args, err, want, out)
	}
	return nil
}

// Download downloads all dependencies of the project.
func (l *CompanyLaptop) Download() error {
	if err := l.Run("mod download all", ""); err != nil {
		return err
	}
	return l.Run("mod verify", "all modules verified")
}

// DownloadWithToolchain is like Download, but also switches to the toolchain that the upstream
// serves. If that toolchain is for another platform, it is only downloaded and verified.
func (l *CompanyLaptop) DownloadWithToolchain() error {
	if err := l.Download(); err != nil {
		return err
	}
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return l.Run("mod download golang.org/toolchain@v0.0.1-go1.99.0.linux-amd64", "")
	}
	return l.Run("version", "go version go1.99.0 ", "GOTOOLCHAIN=go1.99.0")
}

// GoSum returns the project's go.sum.
func (l *CompanyLaptop) GoSum() string { return ReadFile(l.t, filepath.Join(l.Home, "app", "go.sum")) }
