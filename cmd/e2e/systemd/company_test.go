//go:build systemd

package systemd

import (
	"archive/zip"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/cli/setup"
	"modmirror/mirror/upstream/git/gittest"
)

const malwareReport = `{"id": "MAL-2026-1", "summary": "Steals credentials", "affected": [{
	"package": {"ecosystem": "Go", "name": "example.net/colors"},
	"ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}]}]}]}`

// newCompany returns the machines of the tutorial by their prompts, with what its first section
// asks for. Their network has no route to the outside. Stand-ins on it answer for the upstream, the
// git host and the advisory feed.
func newCompany(t *testing.T) map[string]*machine {
	s := newInstallSite(t)
	if s.must("network", "inspect", "-f", "{{.Internal}}", s.network) != "true" {
		t.Fatal("the network of the containers has a route to the outside")
	}
	files := t.TempDir()
	selfSigned(t, files, "tls", "goproxy.example.com")
	goroot, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	node := append(startStandIns(s, files), "-v", files+":/given:ro", "--network-alias", "goproxy.example.com")
	all := map[string]*machine{
		"ci": s.boot("ci.example.com", "-v", files+":/given:ro", "-v", strings.TrimSpace(string(goroot))+":/usr/local/go:ro"),
	}
	all["ci"].run("mkdir app; ln -s /usr/local/go/bin/go /usr/local/bin/")
	for _, name := range []string{"a", "b", "c"} {
		all[name] = s.boot(name+".example.com", node...)
	}
	for _, m := range all {
		m.run("cat /given/*.crt >> /etc/ssl/certs/ca-certificates.crt")
	}
	key := all["a"].run("cp /given/tls.* .; echo " + gittest.Password + " > git-token\n" +
		"ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub")
	for _, name := range []string{"b", "c"} {
		all[name].run("rm modmirror*; mkdir -p .ssh; echo " + key + " > .ssh/authorized_keys; systemctl start ssh")
		all["a"].run("ssh-keyscan -t ed25519 " + name + ".example.com >> .ssh/known_hosts")
	}
	return all
}

// startStandIns serves HTTPS on the network of s, and writes the certificate to dir. It returns the
// options of docker run that lead there.
func startStandIns(s *installSite, dir string) (options []string) {
	t := s.T
	s.Add("example.net/greet@v1.2.0\n-- go.mod --\nmodule example.net/greet\n-- greet.go --\npackage greet\n")
	s.Add("example.net/colors@v1.0.0\n-- go.mod --\nmodule example.net/colors\n-- colors.go --\npackage colors\n")
	s.Add("golang.org/x/mod@v0.1.0\n-- go.mod --\nmodule golang.org/x/mod\n") // doctor asks for it
	git := gittest.New(t)
	git.Create("team/lib", gittest.Commit{Tags: []string{"v1.0.0"}, Files: map[string]string{
		"go.mod": "module git.example.com/team/lib\n\ngo 1.21\n\nrequire example.net/greet v1.2.0\n",
		"lib.go": "package lib\n\nimport _ \"example.net/greet\"\n",
	}})
	feed, err := url.Parse(setup.DefaultAdvisories)
	if err != nil {
		t.Fatal(err)
	}
	git.Mux.HandleFunc(feed.Host+feed.Path, func(w http.ResponseWriter, _ *http.Request) {
		archive := zip.NewWriter(w)
		if f, err := archive.Create("MAL-2026-1.json"); err == nil {
			_, _ = io.WriteString(f, malwareReport) // the node reports a short feed
		}
		archive.Close()
	})

	gateway := s.must("network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", s.network)
	ln, err := net.Listen("tcp", net.JoinHostPort(gateway, "443"))
	if err != nil {
		t.Fatal(err)
	}
	hosts := []string{"git.example.com", feed.Host}
	server := &httptest.Server{Listener: ln, Config: &http.Server{Handler: git.Mux, ReadHeaderTimeout: time.Minute},
		TLS: &tls.Config{Certificates: []tls.Certificate{selfSigned(t, dir, "stand-ins", hosts...)}}}
	server.StartTLS()
	t.Cleanup(server.Close)
	for _, host := range hosts {
		options = append(options, "--add-host", host+":"+gateway)
	}
	return options
}

// selfSigned writes name.crt and name.key to dir.
func selfSigned(t *testing.T, dir, name string, hosts ...string) tls.Certificate {
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	c := &x509.Certificate{DNSNames: hosts, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 0, 90)}
	c.Subject.CommonName = name
	cert, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	check(err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	check(err)
	for suffix, block := range map[string]*pem.Block{
		".crt": {Type: "CERTIFICATE", Bytes: cert}, ".key": {Type: "PRIVATE KEY", Bytes: secret},
	} {
		check(os.WriteFile(filepath.Join(dir, name+suffix), pem.EncodeToMemory(block), 0o600))
	}
	return tls.Certificate{Certificate: [][]byte{cert}, PrivateKey: key}
}
