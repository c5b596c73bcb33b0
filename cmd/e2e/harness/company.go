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

// The company's checksum database. Its name has a path, which is the harder case for the router.
const (
	CompanyName = "sum.company.test/go"
	CompanyDB   = "/sumdb/" + CompanyName
	CompanyHost = "corp.example.test" // of the private modules in Company.Vault
)

// Company is a site with a signing key, and a proxy that has private modules.
type Company struct {
	PolicySite
	Key   *own.Key
	Vault *mirrortest.Upstream
}

// NewCompany creates a company with size nodes, and starts none. A test of a single mirror passes
// 0, and calls [Site.Start].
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

// PrivateFlag returns a --config flag with private entries: more, and two for the vault. The
// modules below "open" need no token.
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

// AddPrivate adds a module below [CompanyHost] to the vault.
func (s *Company) AddPrivate(name string) module.Version {
	return s.Vault.Add(CompanyArchive(CompanyHost + "/" + name))
}

// Record returns the go.sum lines of a version in the upstream or the vault.
func (s *Company) Record(m module.Version) string {
	zip, mod := s.Upstream.Sums(m)
	if zip == "" {
		zip, mod = s.Vault.Sums(m)
	}
	return sumdbtest.Text(m, zip, mod)
}

// Signed returns the number of records in the newest head of p.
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

// AwaitSigned waits until the newest head of p has this number of records.
func (s *Company) AwaitSigned(p *Process, records int64) {
	s.T.Helper()
	s.Await(fmt.Sprint("head of ", records, " records"), func() bool { return s.Signed(p) == records }, func() string { return fmt.Sprint("it has ", s.Signed(p)) })
}

// Reader returns a new token of the single mirror.
func (s *Company) Reader(name, right string) string {
	s.T.Helper()
	return strings.TrimSpace(s.Does("token", "add", name, "--read", right, "--data-dir", s.Data))
}

// CompanyLogin returns a copy of p whose URL carries the token.
func CompanyLogin(p *Process, token string) *Process {
	return &Process{URL: strings.Replace(p.URL, "://", "://any:"+token+"@", 1), Client: p.Client, log: p.log}
}

// CompanyGet sends a GET request with header, which is pairs of name and value. Any goroutine may
// call it.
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
	At   place // its machine, or nil for this one
	env  []string
}

// Laptop returns a client whose only Go settings are GOPROXY, GOSUMDB and env. It has the site's netrc and trusts its authority.
func (s *Company) Laptop(proxy string, require []module.Version, env ...string) *CompanyLaptop {
	s.T.Helper()
	l := &CompanyLaptop{t: s.T, Home: s.T.TempDir()}
	l.env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.Home, NoInternet, "NETRC=" + filepath.Join(s.Dir, "netrc"),
		"SSL_CERT_FILE=" + filepath.Join(s.Dir, "ca.pem"), "GOPROXY=" + proxy, "GOSUMDB=" + s.Key.Verifier}, env...)
	gomod := "module app\n\ngo 1.16\n" // not pruned, so the go command reads every go.mod of the graph
	for _, m := range require {
		gomod += "require " + m.Path + " " + m.Version + "\n"
	}
	// Telemetry starts a process that writes into the home directory after the go command has ended.
	for name, text := range map[string]string{"app/go.mod": gomod, ".config/go/telemetry/mode": "off"} {
		name = filepath.Join(l.Home, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			s.T.Fatal(err)
		}
	}
	s.T.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", l.Home).Run() }) // the module cache is read-only; TempDir reports a failure
	return l
}

// Run runs the go command, which must succeed and print want.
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

// DownloadWithToolchain also switches to the upstream's toolchain. If the toolchain is for another
// system, it is only downloaded and verified.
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
