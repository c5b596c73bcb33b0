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
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/cli/setup"
	"modmirror/mirror/upstream/git/gittest"
)

const malwareReport = `{"id": "MAL-2026-1", "summary": "Steals credentials", "affected": [{
	"package": {"ecosystem": "Go", "name": "example.net/colors"},
	"ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}]}]}]}`

// company has the machines of the tutorial, with the files that it asks for. Their network has
// no route to the outside. Stand-ins on it answer for the upstream, the git hosts and the advisory feed.
type company struct {
	*installSite
	machines    map[string]*machine // by their prompts
	nodeOptions []string            // of docker run
}

const trustGiven = "cat /given/*.crt >> /etc/ssl/certs/ca-certificates.crt"

// newCompany boots the machines. options are for docker run of the nodes.
func newCompany(t *testing.T, options ...string) *company {
	s := newInstallSite(t)
	if s.must("network", "inspect", "-f", "{{.Internal}}", s.network) != "true" {
		t.Fatal("the network of the containers has a route to the outside")
	}

	files := t.TempDir()
	selfSigned(t, files, "tls", "goproxy.example.com")
	selfSigned(t, files, "renewed", "goproxy.example.com")
	goroot, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}

	ci := s.boot("ci.example.com", "-v", files+":/given:ro", "-v", s.root+"/bin:/tools:ro",
		"-v", strings.TrimSpace(string(goroot))+":/usr/local/go:ro")
	ci.run("mkdir app; ln -s /usr/local/go/bin/go /usr/local/bin/; " + trustGiven)
	c := &company{s, map[string]*machine{"ci": ci}, slices.Concat(options, startStandIns(s, files),
		[]string{"-v", files + ":/given:ro", "-v", t.TempDir() + ":/backup", "--network-alias", "goproxy.example.com"})}

	a := c.bootNode("a")
	key := a.run("cp /given/tls.* .; echo " + gittest.Password + " > git-token\n" +
		"ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub")
	for _, name := range []string{"b", "c"} {
		c.bootNode(name).run("rm modmirror*; mkdir -p .ssh; echo " + key + " > .ssh/authorized_keys; systemctl start ssh")
		a.run("ssh-keyscan -t ed25519 " + name + ".example.com >> .ssh/known_hosts")
	}
	return c
}

// bootNode boots a machine for a node. Its timers wait for a later century, so that the test alone
// starts their jobs, at any time of day.
func (c *company) bootNode(name string) *machine {
	m := c.boot(name+".example.com", c.nodeOptions...)
	m.run(trustGiven + `; cd /etc/systemd/system; mkdir modmirror-.timer.d
		printf '[Timer]\nOnCalendar=\nOnCalendar=2150-01-01' > modmirror-.timer.d/later.conf`)

	c.machines[name] = m
	return m
}

func (c *company) nodes() []*machine {
	return []*machine{c.machines["a"], c.machines["b"], c.machines["c"]}
}

func (c *company) onNodes(script string) {
	c.T.Helper()
	for _, m := range c.nodes() {
		m.run(script)
	}
}

// waitHealth waits until each node sees three voters and no problem.
func (c *company) waitHealth() {
	c.T.Helper()
	for _, m := range c.nodes() {
		m.waitFor("modmirror cluster status", "3 voters, 3 alive")
	}
}

// replaceFirst cuts the power of the first machine, and removes its node. It returns a new machine
// with the same name, the package, and the setup directory of a survivor.
func (c *company) replaceFirst(survivor string) *machine {
	c.must("kill", c.machines["a"].id)
	c.must("wait", c.machines["a"].id)
	a := c.bootNode("a")
	a.install()

	m := c.machines[survivor]
	m.removeLostNode("a")
	m.run("cp -r modmirror-setup /backup/")
	a.run("mv /backup/modmirror-setup .")
	return a
}

// logIn gives the client a token for all private modules, at these addresses of the mirror.
func (c *company) logIn(addresses ...string) {
	const private = "git.example.com,code.example.com,sdk.example.com"
	token := c.machines["a"].run("modmirror token add all --read " + private + " 2>&1 | grep ^mmt_")
	c.machines["ci"].run("printf 'machine %s login ci password " + token + "\\n' " + strings.Join(addresses, " ") + " > .netrc")
}

// useMirror sets up the client, and gets a private module.
func (c *company) useMirror(address string) {
	c.logIn(address)
	c.machines["a"].waitFor("modmirror status", "go env -w GOSUMDB")

	settings := c.machines["a"].run("modmirror status | grep -o 'go env -w GOSUMDB.*'") + " GOPROXY=https://" + address
	c.machines["ci"].run(settings + "; cd app; go mod init example.com/try; go get git.example.com/team/lib")
}

// startStandIns serves HTTPS on the network of s, and writes the certificate to dir. It returns the
// options of docker run that lead there.
func startStandIns(s *installSite, dir string) (options []string) {
	t := s.T
	s.Add("rsc.io/quote@v1.5.2\n-- go.mod --\nmodule rsc.io/quote\n-- quote.go --\npackage quote\n")
	s.Add("example.net/greet@v1.2.0\n-- go.mod --\nmodule example.net/greet\n-- greet.go --\npackage greet\n")
	s.Add("example.net/colors@v1.0.0\n-- go.mod --\nmodule example.net/colors\n-- colors.go --\npackage colors\n")
	s.Add("golang.org/x/mod@v0.1.0\n-- go.mod --\nmodule golang.org/x/mod\n") // doctor asks for it
	git := gittest.New(t)
	git.Create("team/lib", gittest.Commit{Tags: []string{"v1.0.0"}, Files: map[string]string{
		"go.mod": "module git.example.com/team/lib\n\ngo 1.21\n\nrequire example.net/greet v1.2.0\n",
		"lib.go": "package lib\n\nimport _ \"example.net/greet\"\n",
	}})
	git.Create("team/tool", gittest.Commit{Tags: []string{"v1.0.0"}, Files: map[string]string{
		"go.mod": "module code.example.com/team/tool\n\ngo 1.21\n", "tool.go": "package tool\n",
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
	hosts := []string{"git.example.com", "code.example.com", feed.Host}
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
