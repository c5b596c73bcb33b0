//go:build systemd

package systemd

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

const (
	showProcess    = "systemctl show -p MainPID --value modmirror"
	restoreAsRoot  = "modmirror backup /backup; systemctl stop modmirror; find /var/lib/modmirror/ -mindepth 1 -delete; modmirror restore /backup --data-dir /var/lib/modmirror; systemctl start modmirror"
	portState      = `curl -s -m 5 -o /dev/null http://localhost:3000/healthz || { test $? = 7 && echo refused; }`
	settingsDigest = "sha256sum /etc/modmirror/modmirror.yaml"
)

// The .deb from installation to purge, on a single node with a disk mounted at its data directory.
func TestSystemdDeb(t *testing.T) {
	t.Parallel()
	s := newInstallSite(t)
	m := s.boot("a.example.com", "-v", "/var/lib/modmirror")
	m.run("sha256sum -c SHA256SUMS", `\.deb: OK`, `\.rpm: OK`, `\.tar\.gz: OK`, `\.cdx\.json: OK`)
	m.install("systemctl enable --now modmirror")
	m.run(showProcess, "^0$")
	m.run("dpkg -L modmirror", "/man1/modmirror-cluster-status.1.gz$", "/completions/modmirror$", "/_modmirror$", "/modmirror.fish$", "/docs/install.md$")
	m.run("cat *.cdx.json", m.run("sha256sum /usr/bin/modmirror")[:64], "pkg:golang/github.com/hashicorp/raft@v")
	m.run("cd /etc/modmirror; stat -c '%n %a %U:%G' *", "modmirror.yaml 640 root:modmirror", "environment 640 root:modmirror")

	m.run("echo MODMIRROR_NODE_ID=from-environment >> /etc/modmirror/environment; echo 'zone: from-file' >> /etc/modmirror/modmirror.yaml")
	m.run(s.step("systemd", 0), "^ready +ok$")
	m.run("modmirror config check", "zone.*from-file", "node-id.*from-environment")
	m.run("echo 'log-level: loud' >> /etc/modmirror/modmirror.yaml; ! systemctl reload modmirror")
	m.waitFor("journalctl -u modmirror", `modmirror.yaml:\d+`)
	m.run("sed -i 's/^log-level: loud/private: [secret.example]/' /etc/modmirror/modmirror.yaml; systemctl reload modmirror")
	m.run("curl -s http://localhost:3000/secret.example/x/@v/list", "is private")
	m.waitServing(harness.App)

	// A download that is under way survives a stop.
	s.Upstream.Stall(s.Add(newModule), artifact.Zip, 1)
	const zip = "/example.com/new/@v/v1.0.0.zip"
	m.run("curl -sS -o /dev/null -w '%{http_code}' http://localhost:3000" + zip + " > /tmp/code 2>&1 &")
	s.WaitFor("request for the zip", func() bool { return s.Upstream.Count(zip) > 0 }, func() string { return m.run("cat /tmp/code") })
	m.run("systemctl stop --no-block modmirror")
	m.waitFor("curl -s http://localhost:3000/readyz", "draining")
	s.Upstream.Release()
	m.waitFor("cat /tmp/code", "^200$")
	m.waitFor(showProcess, "^0$")
	m.waitFor(portState, "^refused$")
	s.Upstream.Down(true) // from here on, only stored data can answer

	// A wrong setting fails the start, and systemd does not retry.
	m.run("echo 'listne: x' >> /etc/modmirror/modmirror.yaml; ! systemctl start modmirror")
	m.run("systemctl is-failed modmirror")
	m.waitFor("journalctl -u modmirror", `modmirror.yaml:\d+: unknown setting "listne"`)
	m.run("sed -i /^listne/d /etc/modmirror/modmirror.yaml; systemctl start modmirror")
	m.waitServing(harness.App)

	before := m.run(showProcess)
	m.run("dpkg -i modmirror_*.deb; systemctl is-enabled modmirror")
	if m.run(showProcess) == before {
		t.Error("an upgrade does not restart the node")
	}
	m.waitFor("modmirror cluster status || true", "from-file +from-environment")
	m.run(restoreAsRoot)
	m.waitServing(harness.App)

	m.run("dpkg --remove modmirror", "^  /var/lib/modmirror$", "^  /etc/modmirror/modmirror.yaml$")
	m.removed()
	m.run("dpkg --purge modmirror; test ! -e /etc/modmirror", "^  /var/lib/modmirror$", "the user modmirror")
	m.install()
	m.run(s.step("systemd", 0))
	m.waitServing(harness.App)
}

// removed checks that the node has stopped, and that no installed file is left.
func (m *machine) removed() {
	m.s.T.Helper()
	m.run(showProcess, "^0$")
	if left := m.run("find /usr/bin /usr/lib/systemd /usr/local /usr/share /etc/systemd/system/*.wants -name '*modmirror*'"); left != "" {
		m.s.T.Errorf("files after the removal:\n%s", left)
	}
}

// A node that still has the unit of the first release, with its dynamic user, is upgraded with its
// settings and data.
func TestSystemdUpgrade(t *testing.T) {
	t.Parallel()
	old := filepath.Dir(harness.LastRelease.Build(t))
	units := harness.Path("cmd", "e2e", "systemd", "testdata")
	boot := func(t *testing.T, options ...string) *machine {
		m := newInstallSite(t).boot("a.example.com", append(options, "-v", old+":/old:ro", "-v", units+":/units:ro")...)
		m.run(`mkdir /etc/modmirror; cd /etc/modmirror; /old/modmirror cluster token --new > cluster-token; chmod 600 cluster-token
			printf 'listen: ":3000"\npeer-listen: localhost:3001\n' > modmirror.yaml`)
		return m
	}
	check := func(m *machine, upgrade func()) {
		m.run("systemctl daemon-reload; systemctl enable --now modmirror")
		m.waitServing(harness.App)
		m.s.Upstream.Down(true)
		before := m.run(settingsDigest)
		upgrade()
		m.run(settingsDigest, before)
		m.run("systemctl is-enabled modmirror; systemctl show -p StatusText modmirror", "=serving") // the old unit gets no status
		m.waitServing(harness.App)
		m.run("cd /etc/modmirror; chgrp modmirror modmirror.yaml; chmod 640 modmirror.yaml; " + restoreAsRoot)
		m.waitServing(harness.App)
	}
	t.Run("from a package", func(t *testing.T) {
		m := boot(t)
		// The old binary and unit replace those in the current package.
		m.run(`dpkg-deb -R modmirror_*.deb /tmp/old; cd /tmp/old; rm DEBIAN/md5sums; cp /old/modmirror usr/bin/
			sed s,/usr/local/,/usr/, /units/dynamic-user.service > usr/lib/systemd/system/modmirror.service
			sed -i 's/^Version:.*/Version: 0.0.0/' DEBIAN/control; dpkg-deb -Znone -b . ../old.deb; dpkg -i ../old.deb`)
		check(m, func() { m.install("Restarting modmirror") })
	})
	t.Run("installed by hand, with a data disk", func(t *testing.T) {
		m := boot(t, "-v", "/var/lib/private/modmirror")
		m.run("install /old/modmirror /usr/local/bin/; install -m 644 /units/dynamic-user.service /etc/systemd/system/modmirror.service")
		check(m, func() {
			const advice = `rm /etc/.*restart modmirror`
			m.run(regexp.MustCompile(advice).FindString(m.install(advice)))
		})
		// Without the installer's drop-in, the unit refuses to start and moves nothing.
		m.run("systemctl stop modmirror; rm /etc/systemd/system/modmirror.service.d/private-data.conf; systemctl daemon-reload; ! systemctl start modmirror")
		m.run("test -s /var/lib/modmirror/catalog.db")
	})
}

// The .rpm and the tar.gz install, upgrade and remove the service.
func TestSystemdOtherFormats(t *testing.T) {
	t.Parallel()
	s := newInstallSite(t)
	m := s.boot("a.example.com")
	for _, format := range []struct{ install, remove string }{
		{"rpm -U --replacepkgs --nodeps --force-debian *.rpm", "rpm -e modmirror"}, // rpm does not know Debian's packages
		{"tar -xzf *.tar.gz; modmirror_*/install.sh", "modmirror_*/install.sh --remove"},
	} {
		m.run(format.install, "systemctl enable --now modmirror")
		m.run(s.step("systemd", 0))
		m.run(format.install, "Restarting modmirror")
		m.waitServing(harness.App)
		m.run(format.remove, "^  /var/lib/modmirror$")
		m.removed()
		m.run("rm -r /etc/modmirror /var/lib/modmirror; userdel modmirror")
	}
}

// make install gives a binary that runs outside the checkout, and make uninstall removes all files.
func TestSystemdMakeInstall(t *testing.T) {
	t.Parallel()
	prefix := filepath.Join(t.TempDir(), "with space")
	run := func(name string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir = t.TempDir()
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
		return string(out)
	}
	root, err := filepath.Abs(harness.Path())
	if err != nil {
		t.Fatal(err)
	}
	run("make", "-C", root, "install", "PREFIX="+prefix)
	if out := run(filepath.Join(prefix, "bin", "modmirror"), "version"); !strings.HasPrefix(out, "modmirror ") {
		t.Errorf("modmirror version prints %q", out)
	}
	if _, err := os.Stat(filepath.Join(prefix, "share/man/man1/modmirror.1.gz")); err != nil {
		t.Error(err)
	}
	run("make", "-C", root, "uninstall", "PREFIX="+prefix)
	err = filepath.WalkDir(prefix, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			t.Errorf("make uninstall leaves %s", path)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
