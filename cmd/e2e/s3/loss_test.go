//go:build s3

package s3

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// Three nodes with a cache of a tenth of the data serve a module graph without any source. Then
// they lose their disks. After a restore, all rules hold, and a client that remembers the last head
// builds a new private version.
func TestEveryDiskIsLost(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	public, lib := s.addPublic(40), s.AddPrivate("lib")
	removed, denied := s.AddPublic("removed"), s.AddPublic("denied")
	graph, limit := []module.Version{public[len(public)-1], lib}, int64(0)
	for _, m := range public {
		limit += int64(len(s.Upstream.Artifact(m, artifact.Zip))) / 10
	}
	s.Source = append(s.Source, s.KeyFlag(), s.PrivateFlag(), "--listen-cert", "public.pem", "--listen-key", "public.key",
		"--bucket", address, "--own-sumdb-bucket", "--cache-size", fmt.Sprint(limit, "B"))
	run := s.withTLS()
	run(s.Nodes...)
	s.WaitVoters(3)
	first := s.Nodes[0]
	s.WaitSigned(first.Process, 0)
	valid, revoked := s.addToken("laptop"), s.addToken("former")
	netrc := ""
	for _, n := range s.Nodes {
		netrc += "machine " + n.Listen + " login any password " + valid + "\n"
	}
	s.Write("netrc", netrc)

	laptop := s.Laptop(harness.Proxies(s.Nodes...), graph)
	if err := laptop.Download(); err != nil {
		t.Fatal(err)
	}
	sums := laptop.GoSum()
	s.serves(first.Process, removed, denied)
	s.WaitBucket()
	s.wantBlobs(append(public, removed)...)
	s.WaitFor("tile in the bucket", func() bool { // the public database fits into one
		for _, err := range s.store.List(t.Context(), "sumdb/", "") {
			return err == nil
		}
		return false
	}, s.store.String)

	s.Upstream.Down(true)
	s.Vault.Down(true)
	servesGraph := func(nodes ...*harness.Node) {
		t.Helper()
		for _, n := range nodes {
			fresh := s.Laptop(n.URL, graph)
			if err := fresh.Download(); err != nil || fresh.GoSum() != sums {
				t.Fatalf("%s without sources: %v, or another go.sum", n.Name, err)
			}
		}
	}
	s.waitCaches(limit)
	servesGraph(s.Nodes...)

	s.remove(first, removed, "licence")
	s.MustRun(s.ArgsFor(first, "policy", "apply", s.Write("policy.yaml", "rules: [{deny: "+denied.Path+", reason: unmaintained}]"))...)
	s.MustRun(s.ArgsFor(first, "token", "revoke", "former")...)
	s.WaitBucket()
	// The bucket may lack this commit when the nodes die. The client's head has its record.
	s.Vault.Down(false)
	build(t, laptop, s.release(lib, "v1.1.0"))
	head := rememberedHead(t, laptop)
	for _, n := range s.Nodes {
		n.Kill()
	}
	for _, n := range s.Nodes {
		if err := os.RemoveAll(n.Dir); err != nil {
			t.Fatal(err)
		}
	}

	s.Vault.Down(true)
	t.Log(s.restore(address, "--data-dir", first.Dir))
	if blobs, _ := filepath.Glob(filepath.Join(first.Dir, "blobs/sha256/*/*")); len(blobs) > 0 {
		t.Errorf("the restore has waited for %d zips", len(blobs))
	}
	run(first)
	servesGraph(first)
	if err := s.Laptop(first.URL, graph, "GOSUMDB="+s.DB.Key(), "GONOSUMDB="+harness.CompanyHost).Download(); err != nil {
		t.Errorf("a client of the public checksum database, which is down: %v", err)
	}
	run(s.Nodes[1:]...)
	s.WaitVoters(3)
	servesGraph(s.Nodes[2])

	s.Upstream.Down(false)
	s.Vault.Down(false)
	for _, n := range s.Nodes {
		s.WantStatus(harness.CompanyLogin(n.Process, valid), zipPath(lib), http.StatusOK)
		s.WantStatus(harness.CompanyLogin(n.Process, revoked), zipPath(lib), http.StatusUnauthorized)
		s.WantResponse(n.Process, zipPath(removed), http.StatusForbidden, "licence")
		s.WantResponse(n.Process, zipPath(denied), http.StatusForbidden, "unmaintained")
	}
	s.Upstream.Down(true)
	build(t, laptop, s.release(lib, "v1.2.0"))
	if rememberedHead(t, laptop) == head {
		t.Error("the client has not moved to a newer head")
	}

	// The new cluster goes on with the backup.
	s.WaitBucket()
	s.WantContains(s.restore(address, "--check"), "the backup is good")
	s.wantBlobs(public...)
	if read(t.Context(), s.store, s.blobName(removed)) != nil {
		t.Error("the removed zip is back in the bucket")
	}
}

// withTLS writes a certificate for the client ports, because the go command sends a token only over
// https. It returns a function that starts nodes.
func (s *site) withTLS() func(...*harness.Node) {
	ca, roots := harness.NewAuthority(s.T, s.Dir), x509.NewCertPool()
	ca.Issue("public", time.Now().Add(time.Hour))
	roots.AddCert(ca.Cert)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	return func(nodes ...*harness.Node) {
		s.T.Helper()
		for _, n := range nodes {
			s.Launch(n)
			n.URL, n.Client = "https://"+n.Listen, client
		}
		for _, n := range nodes {
			if err := n.WaitReady(time.Minute); err != nil {
				s.T.Fatal(err)
			}
		}
	}
}

// addToken returns a token for the private modules, once all nodes accept it.
func (s *site) addToken(name string) string {
	token := strings.TrimSpace(s.MustRun(s.ArgsFor(s.Nodes[0], "token", "add", name, "--read", harness.CompanyHost)...))
	for _, n := range s.Nodes {
		s.WaitStatus(harness.CompanyLogin(n.Process, token), "/"+harness.CompanyHost+"/lib/@v/list", http.StatusOK)
	}
	return token
}

// waitCaches waits until no node has more than limit bytes of blobs on its disk.
func (s *site) waitCaches(limit int64) {
	s.T.Helper()
	for _, n := range s.Nodes {
		var size int64
		s.WaitFor("small cache on "+n.Name, func() bool {
			size = 0
			for _, file := range must(filepath.Glob(filepath.Join(n.Dir, "blobs/sha256/*/*"))) {
				if info, err := os.Stat(file); err == nil {
					size += info.Size()
				}
			}
			return size <= limit
		}, func() string { return fmt.Sprintf("it has %d bytes, want at most %d", size, limit) })
	}
}

// remove removes a version, and checks that its zip has left the bucket. The command waits only
// 15 s for that, and then asks to be repeated.
func (s *site) remove(n *harness.Node, m module.Version, reason string) {
	s.T.Helper()
	var out string
	var code int
	s.WaitFor("erasure in the bucket", func() bool {
		out, code = s.Site.RunWithExitCode(s.ArgsFor(n, "remove", m.String(), "--reason", reason)...)
		return code == 0
	}, func() string { return out })
	if _, err := s.store.Stat(s.T.Context(), s.blobName(m)); !errors.Is(err, fs.ErrNotExist) {
		s.T.Errorf("the removed zip is still in the bucket (%v):\n%s", err, out)
	}
}

// release adds another version of a private module.
func (s *site) release(m module.Version, version string) module.Version {
	return s.Vault.Add(fmt.Sprintf("%s@%s\n-- go.mod --\nmodule %[1]s\n-- a.go --\npackage a\n\nconst Version = %[2]q\n", m.Path, version))
}

// build upgrades the laptop's project to m, and compiles it.
func build(t *testing.T, l *harness.CompanyLaptop, m module.Version) {
	t.Helper()
	code := fmt.Sprintf("package app\n\nimport a %q\n\nconst V = a.Version\n", m.Path)
	if err := os.WriteFile(filepath.Join(l.Home, "app", "app.go"), []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{"get " + m.String(), "build ./..."} {
		if err := l.Run(args, ""); err != nil {
			t.Fatal(err)
		}
	}
}

func rememberedHead(t *testing.T, l *harness.CompanyLaptop) string {
	return harness.ReadFile(t, filepath.Join(l.Home, "go/pkg/sumdb", harness.CompanyName, "latest"))
}
