//go:build systemd

package systemd

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// installSite is a network of containers, each with systemd as its first process, and an upstream that they reach.
// "make systemd" provides the image, and the packages in bin/dist.
type installSite struct {
	*harness.Cluster
	image   string
	network string
	root    string // root of the repository

	upstream, sumdb string // environment variables, for the service and for commands
}

func newInstallSite(t *testing.T) *installSite {
	t.Helper()
	root, err := filepath.Abs(harness.Path())
	if err != nil {
		t.Fatal(err)
	}
	s := &installSite{Cluster: harness.NewCluster(t, 0), image: os.Getenv("BASE_IMAGE"), network: "modmirror-" + rand.Text(), root: root}
	if s.image == "" {
		t.Fatal("BASE_IMAGE is not set; run this test with make systemd")
	}
	s.AddTestModules()
	s.must("network", "create", "--internal", s.network)
	t.Cleanup(func() { s.clean("network", "rm", s.network) })
	gateway := s.must("network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", s.network)
	ln, err := net.Listen("tcp", net.JoinHostPort(gateway, "0"))
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: s.Upstream, ReadHeaderTimeout: time.Minute}
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(ln) }() // Serve returns after Close
	t.Cleanup(func() { _ = server.Close(); <-done })
	upstream := "http://" + ln.Addr().String()
	s.upstream, s.sumdb = "MODMIRROR_UPSTREAM="+upstream, "MODMIRROR_SUMDB="+s.DB.Key()+" "+upstream+"/sumdb/"+harness.DatabaseName
	return s
}

// step returns a block of commands in a section of docs/install.md, counted from 0.
func (s *installSite) step(heading string, block int) string {
	s.T.Helper()
	return s.stepOf("install.md", heading, block)
}

// stepOf is like step, for any page of the manual.
func (s *installSite) stepOf(page, heading string, block int) string {
	s.T.Helper()
	_, section, _ := strings.Cut(harness.ReadDoc(s.T, page), "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	blocks := harness.CodeFence.FindAllStringSubmatch(section, -1)
	if block >= len(blocks) {
		s.T.Fatalf("docs/%s has only %d blocks of commands under %q", page, len(blocks), heading)
	}
	return strings.ReplaceAll(blocks[block][1], "amd64", runtime.GOARCH)
}

func (s *installSite) docker(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(s.T.Context(), 10*time.Minute) // a playbook is one command
	defer cancel()
	out, err := exec.CommandContext(ctx, "docker", args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("docker %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (s *installSite) must(args ...string) string {
	s.T.Helper()
	out, err := s.docker(args...)
	if err != nil {
		s.T.Fatal(err)
	}
	return out
}

// clean is like must, for cleanup after the test's context has ended.
func (s *installSite) clean(args ...string) {
	if out, err := exec.Command("docker", args...).CombinedOutput(); err != nil {
		s.T.Errorf("docker %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// machine is one container.
type machine struct {
	s       *installSite
	id      string
	address string
}

// boot starts a machine that others reach by name, with the packages in /root. options are for docker run.
func (s *installSite) boot(name string, options ...string) *machine {
	s.T.Helper()
	m := &machine{s: s}
	// systemd needs the cgroups and the right to mount. Its mounts for a service must be visible to
	// the other processes (rshared). With --dns, the names of stopped machines are not looked up
	// outside.
	out := s.must(slices.Concat([]string{"create", "--network", s.network, "--hostname", name, "--network-alias", name, "--dns", "127.0.0.1",
		"--dns-option", "timeout:1", "--dns-option", "attempts:1", "-e", s.upstream, "-e", s.sumdb,
		"-e", "container=docker", "--cap-add", "SYS_ADMIN", "--security-opt", "seccomp=unconfined", "--security-opt", "apparmor=unconfined",
		"--cgroupns", "host", "-v", "/sys/fs/cgroup:/sys/fs/cgroup", "--tmpfs", "/run", "--tmpfs", "/run/lock", "--tmpfs", "/tmp",
		"-v", s.root + "/bin/dist:/dist:ro", "-v", s.root + "/deploy:/root/deploy:ro"},
		options, []string{s.image, "sh", "-c", "mount --make-rshared / && exec /sbin/init"})...)
	m.id = out[strings.LastIndex(out, "\n")+1:] // after a warning about --dns
	s.T.Cleanup(func() {
		if s.T.Failed() {
			out, _ := exec.Command("docker", "exec", m.id, "journalctl", "-u", "modmirror*", "-u", "prometheus", "-n", "20", "-o", "cat", "--no-pager").CombinedOutput()
			s.T.Logf("log of %s:\n%s", name, out)
		}
		s.clean("rm", "-f", "-v", m.id)
	})
	m.powerOn()
	m.run("ln -s /dist/* .; mkdir -p /etc/systemd/system/modmirror.service.d; printf '[Service]\\nPassEnvironment=MODMIRROR_UPSTREAM MODMIRROR_SUMDB' > /etc/systemd/system/modmirror.service.d/source.conf")
	return m
}

func (m *machine) powerOn() {
	m.s.T.Helper()
	m.s.must("start", m.id)
	m.address = m.s.must("inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", m.id)
	m.waitFor("systemctl is-system-running --wait || true", "^(running|degraded)$")
}

// run runs commands on the machine as root, and returns their output. Each of the patterns must match it.
func (m *machine) run(script string, patterns ...string) string {
	m.s.T.Helper()
	out := m.s.must("exec", "-w", "/root", m.id, "sh", "-ec", script)
	for _, p := range patterns {
		if !regexp.MustCompile("(?m)" + p).MatchString(out) {
			m.s.T.Fatalf("%s\nprints no %q:\n%s", script, p, out)
		}
	}
	return out
}

// waitFor repeats commands until they succeed and their output matches the pattern.
func (m *machine) waitFor(script, pattern string) {
	m.s.T.Helper()
	var out string
	m.s.WaitWithin(2*time.Minute, fmt.Sprintf("%q from %s", pattern, script), func() bool {
		var err error
		out, err = m.s.docker("exec", m.id, "sh", "-ec", script)
		return err == nil && regexp.MustCompile("(?m)"+pattern).MatchString(out)
	}, func() string { return out })
}

// removeLostNode removes one of three nodes. The command refuses until the others have noticed the
// loss. Even then it previews "2 voters, 2 alive", so only the status proves the removal.
func (m *machine) removeLostNode(name string) {
	m.s.T.Helper()
	m.waitFor("modmirror cluster remove "+name+" --yes >/dev/null || true; modmirror cluster status || true",
		"2 voters, 2 alive")
}

// install installs the .deb as the manual says.
func (m *machine) install(patterns ...string) string {
	m.s.T.Helper()
	return m.run(m.s.step("Packages and source", 0), patterns...)
}

// waitServing waits until the node is ready, and runs go mod download through it.
func (m *machine) waitServing(gomod string) {
	m.s.T.Helper()
	m.waitFor("curl -sS http://localhost:3000/readyz", "^ready")
	if _, err := m.s.Download("http://"+m.address+":3000", gomod); err != nil {
		m.s.T.Fatal(err)
	}
}

// Three nodes, installed by the manual, become a cluster. Clients reach it while a machine is down, by one name for all nodes
// and through each balancer. The machine catches up when it is back, and can be replaced when its disk is lost.
func TestSystemdCluster(t *testing.T) {
	t.Parallel()
	s := newInstallSite(t)
	var machines []*machine
	for _, name := range []string{"a.example.com", "b.example.com", "c.example.com"} {
		m := s.boot(name)
		m.install()
		machines = append(machines, m)
	}
	a, b := machines[0], machines[1]
	token := a.run(s.step("Three nodes", 0) + "cat cluster-token")
	for _, m := range machines {
		m.run("echo " + token + " > cluster-token\n" + s.step("Three nodes", 1))
	}
	for _, m := range machines {
		m.waitServing(harness.App)
	}
	const status, healthy = "modmirror cluster status || true", "3 voters, 3 alive" // status exits with 1 while the upstream is down
	b.waitFor(status, healthy)
	b.run("modmirror config check", "bootstrap-expect.*3")
	ways := map[string][]*machine{"one name": machines}
	for way, script := range map[string]string{
		"nginx":   "rm /etc/nginx/sites-enabled/default; cp deploy/balancer/nginx.conf /etc/nginx/conf.d/; FILE=/etc/nginx/conf.d/nginx.conf",
		"haproxy": "FILE=/etc/haproxy/haproxy.cfg; sed -E 's/(setenv (NODE_TLS_NAME|CERTIFICATE)) .*/\\1 off/; s/LISTEN :443/LISTEN :80/' deploy/balancer/haproxy.cfg > $FILE",
	} {
		m := s.boot(way + ".example.com")
		// With the lines for a path prefix.
		m.run(script + `; sed -Ei '/path prefix/,/^ *[^ #]/s/^( *)#([^ ]| {4})/\1\2/' $FILE; systemctl restart ` + way)
		m.waitFor("curl -sS http://localhost/readyz", "^ready")
		ways[way] = []*machine{m}
	}
	for _, when := range []string{"three machines", "two machines"} {
		for way, to := range ways {
			var hosts strings.Builder
			for _, m := range to {
				fmt.Fprintln(&hosts, m.address, "goproxy.example.com")
			}
			file := filepath.Join(s.Dir, "hosts")
			if err := os.WriteFile(file, []byte(hosts.String()), 0o600); err != nil {
				t.Fatal(err)
			}
			urls := []string{"http://goproxy.example.com", "http://goproxy.example.com/goproxy"}
			if len(to) > 1 {
				urls = []string{"http://goproxy.example.com:3000"}
			}
			for i, url := range urls {
				if err := s.DownloadAt(harness.Named(file), filepath.Join(s.Dir, way, when, fmt.Sprint(i)), url, harness.App, ""); err != nil {
					t.Errorf("%s, %s, %s: %v", when, way, url, err)
				}
				if len(to) > 1 && when == "two machines" { // curl would wait a minute for the dead address
					continue
				}
				out, err := harness.Named(file).Command(t.Context(), "curl", "-s", url+"/").CombinedOutput()
				if err != nil || !strings.Contains(string(out), "GOPROXY="+url+"\n") {
					t.Errorf("%s: the page at %s says %s %v", way, url, out, err)
				}
			}
		}
		if when == "three machines" {
			s.must("kill", a.id)
			s.must("wait", a.id)
		}
	}

	s.Add(newModule)
	b.waitFor("curl -fsS -o /dev/null http://localhost:3000/example.com/new/@v/v1.0.0.zip; curl -fsS -o /dev/null "+newZip, "")
	b.waitServing(newApp)

	// The reason of an error gets through the balancers.
	s.Upstream.Down(true)
	for _, way := range []string{"nginx", "haproxy"} {
		url := "http://" + ways[way][0].address + "/example.com/hello/@v/v1.1.0.info"
		if out, err := exec.CommandContext(t.Context(), "curl", "-s", url).Output(); err != nil || !strings.Contains(string(out), "example.com/hello@v1.1.0 info: the source") {
			t.Errorf("%s: %s says %q, %v", way, url, out, err)
		}
	}

	a.powerOn()
	b.waitFor(status, healthy)
	a.waitFor("curl -fsS -o /dev/null "+newZip, "")
	a.waitServing(newApp)

	a.run("systemctl stop modmirror; rm -r /var/lib/modmirror")
	b.removeLostNode("a")
	// By mistake, the replacement runs alone first.
	a.run(`cd /etc/modmirror; sed -i.cluster '/^join:/d; /^bootstrap-expect:/d' modmirror.yaml; systemctl start modmirror; mv modmirror.yaml.cluster modmirror.yaml`)
	a.run(s.step("Three nodes", 2))
	b.waitFor(status, healthy)
	a.waitServing(newApp)
}

// A module that tests add to the upstream later.
const (
	newModule = "example.com/new@v1.0.0\n-- go.mod --\nmodule example.com/new\n"
	newApp    = "module app\n\ngo 1.21\n\nrequire example.com/new v1.0.0\n"
	newZip    = "http://localhost:3000/cached-only/example.com/new/@v/v1.0.0.zip"
)
