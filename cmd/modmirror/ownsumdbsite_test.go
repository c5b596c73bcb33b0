package main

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
	companyName = "sum.company.test/go"
	companyDB   = "/sumdb/" + companyName
	companyHost = "corp.example.test" // of the private modules in companySite.vault
)

// companySite is a site with a signing key, and a proxy that has private modules.
type companySite struct {
	policySite
	key   *own.Key
	vault *mirrortest.Upstream
}

// newCompanySite starts no node. A test of one mirror passes size 0, and calls start.
func newCompanySite(t *testing.T, size int) *companySite {
	t.Helper()
	s := &companySite{policySite: policySite{newClusterSite(t, size)}, vault: mirrortest.New()}
	t.Cleanup(s.vault.Close)
	var err error
	if s.key, err = own.CreateKey(companyName, filepath.Join(s.dir, "sumdb.key"), ""); err != nil {
		t.Fatal(err)
	}
	s.source = append(s.source, "--raft-profile", "lan")
	s.load()
	return s
}

func (s *companySite) keyFlag() string { return "--own-sumdb-key-file=" + s.key.File }

// privateFlag configures the vault, in which anyone may read the modules below "open", and more entries.
func (s *companySite) privateFlag(more ...string) string {
	entries := append(more, fmt.Sprintf("{match: %s, upstream: %q}", companyHost, s.vault.URL()),
		fmt.Sprintf("{match: %s/open, upstream: %q, read: anyone}", companyHost, s.vault.URL()))
	return "--config=" + s.write("modmirror.yaml", "private: ["+strings.Join(entries, ", ")+"]\n")
}

func companyArchive(path string) string {
	return path + "@v1.0.0\n-- go.mod --\nmodule " + path + "\n-- a.go --\npackage a\n"
}

func (s *companySite) addPublic(name string) module.Version {
	return s.add(companyArchive("example.com/" + name))
}

func (s *companySite) addPrivate(name string) module.Version {
	return s.vault.Add(companyArchive(companyHost + "/" + name))
}

// record returns the go.sum lines of a version in the upstream or the vault.
func (s *companySite) record(m module.Version) string {
	zip, mod := s.up.Sums(m)
	if zip == "" {
		zip, mod = s.vault.Sums(m)
	}
	return sumdbtest.Text(m, zip, mod)
}

func companyLookup(m module.Version) string {
	path, _ := module.EscapePath(m.Path) // the tests' paths are valid
	return companyDB + "/lookup/" + path + "@" + m.Version
}

// signed returns the number of records in the newest head of p.
func (s *companySite) signed(p *process) int64 {
	s.t.Helper()
	verifier, err := note.NewVerifier(s.key.Verifier)
	if err != nil {
		s.t.Fatal(err)
	}
	s.becomes(p, companyDB+"/supported", http.StatusOK)
	head, err := note.Open([]byte(s.want(p, companyDB+"/latest", http.StatusOK)), note.VerifierList(verifier))
	if err != nil {
		s.t.Fatal(err)
	}
	tree, err := tlog.ParseTree([]byte(head.Text))
	if err != nil {
		s.t.Fatal(err)
	}
	return tree.N
}

func (s *companySite) awaitSigned(p *process, records int64) {
	s.t.Helper()
	s.await(fmt.Sprint("head of ", records, " records"), func() bool { return s.signed(p) == records }, func() string { return fmt.Sprint("it has ", s.signed(p)) })
}

// reader returns a new token of the single mirror.
func (s *companySite) reader(name, right string) string {
	s.t.Helper()
	return strings.TrimSpace(s.does("token", "add", name, "--read", right, "--data-dir", s.data))
}

// companyLogin returns p as a client with a token reaches it.
func companyLogin(p *process, token string) *process {
	return &process{url: strings.Replace(p.url, "://", "://any:"+token+"@", 1), client: p.client, log: p.log}
}

// companyGet may run in any goroutine. header is pairs of name and value.
func companyGet(ctx context.Context, p *process, path string, header ...string) (*http.Response, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url+path, nil)
	if err != nil {
		return nil, nil, err
	}
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	resp, err := p.http().Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, body, err
}

// companyLaptop is a home directory with a project and empty caches.
type companyLaptop struct {
	t    *testing.T
	home string
	env  []string
}

// laptop returns a client whose only Go settings are GOPROXY, GOSUMDB and env. It has the site's netrc and trusts its authority.
func (s *companySite) laptop(proxy string, require []module.Version, env ...string) *companyLaptop {
	s.t.Helper()
	l := &companyLaptop{t: s.t, home: s.t.TempDir()}
	l.env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.home, noInternet, "NETRC=" + filepath.Join(s.dir, "netrc"),
		"SSL_CERT_FILE=" + filepath.Join(s.dir, "ca.pem"), "GOPROXY=" + proxy, "GOSUMDB=" + s.key.Verifier}, env...)
	gomod := "module app\n\ngo 1.16\n" // not pruned, so the go command reads every go.mod of the graph
	for _, m := range require {
		gomod += "require " + m.Path + " " + m.Version + "\n"
	}
	// Telemetry starts a process that writes into the home directory after the go command has ended.
	for name, text := range map[string]string{"app/go.mod": gomod, ".config/go/telemetry/mode": "off"} {
		name = filepath.Join(l.home, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			s.t.Fatal(err)
		}
	}
	s.t.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", l.home).Run() }) // the module cache is read-only; TempDir reports a failure
	return l
}

// run runs the go command, which must succeed and print want.
func (l *companyLaptop) run(args, want string, env ...string) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", strings.Fields(args)...)
	cmd.Dir, cmd.Env = filepath.Join(l.home, "app"), slices.Concat(l.env, env)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
		return fmt.Errorf("go %s: %v, want %q\n%s", args, err, want, out)
	}
	return nil
}

func (l *companyLaptop) download() error {
	if err := l.run("mod download all", ""); err != nil {
		return err
	}
	return l.run("mod verify", "all modules verified")
}

// downloadWithToolchain also switches to the upstream's toolchain. Other systems than the toolchain's download and verify it only.
func (l *companyLaptop) downloadWithToolchain() error {
	if err := l.download(); err != nil {
		return err
	}
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return l.run("mod download golang.org/toolchain@v0.0.1-go1.99.0.linux-amd64", "")
	}
	return l.run("version", "go version go1.99.0 ", "GOTOOLCHAIN=go1.99.0")
}

func (l *companyLaptop) goSum() string { return readFile(l.t, filepath.Join(l.home, "app", "go.sum")) }
