//go:build systemd

package systemd

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// One node on port 443 grows to three, and then loses its first machine.
func TestSystemdGrow(t *testing.T) {
	t.Parallel()
	c := newCompany(t, "--sysctl", "net.ipv4.ip_unprivileged_port_start=1024") // Docker's default is 0
	c.onNodes("dpkg -i /dist/modmirror_*.deb")

	a := c.machines["a"]
	a.run(`modmirror init --name goproxy.example.com --nodes a.example.com --listen 443 \
		--listen-cert tls.crt --listen-key tls.key --own-sumdb sum.example.com \
		--git-host git.example.com --git-token-file git-token --git-host code.example.com --git-token-file git-token`,
		`will use https://goproxy.example.com\.$`)
	a.run(install+"; cp -r modmirror-setup /backup/first-day", `^Clients set GOSUMDB=sum\.example\.com\+`)
	a.run("cd /etc/modmirror; stat -c '%n %a %U' sumdb sumdb/*.key", "^sumdb 700 modmirror$", `\.key 600 modmirror$`)
	a.run(c.step("Add the backup timers", 0), "timers are enabled: modmirror-backup.timer, modmirror-drill.timer")

	for _, name := range []string{"b", "c"} {
		c.machines[name].run("cp -r /backup/first-day modmirror-setup; "+install+" --node "+name+".example.com", "to join")
	}
	a.run(install+"; modmirror reload", "Added .*b.example.com", "no setting has changed")
	c.waitHealth()

	// The operator has only the copy of the first day.
	a = c.replaceFirst("c")
	a.run("rm -r modmirror-setup; cp -r /backup/first-day modmirror-setup; ! "+install, "--join HOST")
	a.run(install+" --join b.example.com; cat /etc/modmirror/modmirror.yaml", "- b.example.com:3001", "- c.example.com:3001")
	c.waitHealth()

	c.useMirror("goproxy.example.com")
	c.machines["ci"].run("cd app; go get code.example.com/team/tool")
}

// lastPackage builds /backup/old.deb from the program, the unit and the scripts of a release in /old.
const lastPackage = `mkdir -p /tmp/old/DEBIAN; cd /tmp/old
	install -D /old/modmirror usr/bin/modmirror
	cp -r /old-share usr/share
	install -m 644 /old/deploy/package/environment usr/share/modmirror/
	install -D -m 644 -t usr/lib/systemd/system /old/deploy/systemd/modmirror.service
	sed -i /^Exec/s,/usr/local/,/usr/, usr/lib/systemd/system/modmirror.service
	for s in postinstall:postinst preremove:prerm postremove:postrm; do
		install /old/deploy/package/${s%:*}.sh DEBIAN/${s#*:}
	done
	dpkg-deb -f /dist/modmirror_*.deb | sed 's/^Version:.*/Version: 0.0.0/' > DEBIAN/control
	dpkg-deb -Znone -b . /backup/old.deb`

// releaseMounts builds the last release. It returns its directory, and the options of docker that
// give a machine the files for lastPackage.
func releaseMounts(t *testing.T) (old string, options []string) {
	t.Helper()
	old = filepath.Dir(harness.LastRelease.Build(t))
	share := t.TempDir()
	generate := exec.CommandContext(t.Context(), old+"/modmirror", "generate", "modmirror", share)
	generate.Dir = old
	if out, err := generate.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", generate, err, out)
	}
	return old, []string{"-v", old + ":/old:ro", "-v", share + ":/old-share:ro"}
}

// The cluster of the last release's tutorial is upgraded one node at a time.
func TestSystemdUpgradeCluster(t *testing.T) {
	t.Parallel()
	old, mounts := releaseMounts(t)
	c := newCompany(t, mounts...)
	a := c.machines["a"]
	a.run(lastPackage)
	c.onNodes("dpkg -i /backup/old.deb")

	for _, s := range readSteps(t, harness.ReadFile(t, filepath.Join(old, "docs", "tutorial.md"))) {
		// The test needs a private checksum database, which is optional in later tutorials.
		if strings.HasPrefix(s.command, "modmirror init") && !strings.Contains(s.command, "--own-sumdb") {
			s.command += " --own-sumdb sum.example.com"
		}
		if strings.Contains(s.command, "modmirror-setup") || strings.HasPrefix(s.command, "modmirror init") {
			c.machines[s.machine].run(s.command)
		}
	}
	c.waitHealth()
	c.useMirror("goproxy.example.com:3000")

	for _, name := range []string{"c", "b", "a"} {
		m := c.machines[name]
		m.install("Restarting modmirror")
		m.waitFor("modmirror status", "^writes +ok")
		c.build()
	}

	c.onNodes("systemctl reload modmirror; " + install)
	c.waitHealth()
	startMonitor(c.machines["ci"]).waitNoAlerts()
}
