//go:build systemd

package systemd

import (
	"strings"
	"testing"

	"modmirror/mirror/upstream/git/gittest"
)

const initThreeNodes = `modmirror init --name goproxy.example.com --nodes a.example.com,b.example.com,c.example.com \
	--listen-cert tls.crt --listen-key tls.key --git-host git.example.com --git-token-file git-token`

func TestSystemdAdviceOfInstall(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.onNodes("dpkg -i /dist/modmirror_*.deb")
	a, b := c.machines["a"], c.machines["b"]
	a.run(initThreeNodes + " --own-sumdb sum.example.com --backup /backup")

	// Another program has the port.
	a.run("mkdir -p /run/sshd; /usr/sbin/sshd -p 3000; ! "+install+" --json",
		"another process uses this address", `"/etc/modmirror/git-token"`)
	a.run("kill $(cat /run/sshd.pid)")
	a.waitFor("modmirror status", "^writes +ok")
	a.run(install + "; cp -r modmirror-setup /backup/")
	c.onNodes("cp -r /backup/modmirror-setup .; " + install)
	c.waitHealth()

	// The setup directory has a new certificate and key.
	replace := c.step("Change settings and secrets", 0)
	for _, m := range c.nodes() {
		m.run("for f in crt key; do cp /given/renewed.$f modmirror-setup/tls.$f; done; ! "+install, "add --replace")
		m.run(replace)
	}
	c.waitCertificate()

	// It has a new setting and a changed unit.
	b.run(`cd modmirror-setup; sed -i '1i log-level: warn' modmirror.yaml; sed -i s/100MB/50MB/ modmirror-backup.service`)
	b.run("! "+install, `^ +\+ log-level: warn$`, "ExecStart differs")
	b.run(replace+"systemctl show -p ExecStart modmirror-backup", "has applied: log-level", "50MB")
	b.run(replace, "^Nothing has changed")

	// A member has lost its disk.
	b.run("systemctl stop modmirror; rm -r /var/lib/modmirror/*; ! "+install, "modmirror cluster remove b")
	a.waitFor("modmirror cluster remove b --yes", "")
	b.run(install)
	c.waitHealth()
}

// The service has another user, other variables and a sandbox, so only systemd shows whether it starts.
func TestSystemdStartsWhatInstallAccepts(t *testing.T) {
	t.Parallel()
	a := newInstallSite(t).boot("a.example.com")
	a.run("dpkg -i /dist/modmirror_*.deb; modmirror init --name a.example.com --nodes a.example.com --advisories off")
	a.run(install + "; cp -r modmirror-setup good")

	const (
		replace = install + " --replace"
		reset   = "rm -r modmirror-setup; cp -r good modmirror-setup; "
		restart = "; systemctl reset-failed modmirror; systemctl restart modmirror"
	)
	edit := func(dir, setting string) string {
		key, _, _ := strings.Cut(setting, ":")
		return "sed -i -e '1i " + setting + "' -e '/^" + key + ":/d' " + dir + "/modmirror.yaml; "
	}
	set := func(setting string) string { return reset + edit("modmirror-setup", setting) }

	for setting, want := range map[string]string{
		"access-log: /var/log/modmirror.log": "--access-log",
		"access-log: /dev/stdout":            "--access-log",
		"listen: 192.0.2.1:3000":             "--listen",
	} {
		a.run(set(setting)+"! "+replace, want, "keeps its old files")
		a.run(edit("/etc/modmirror", setting)+"! modmirror config check", "would not start: "+want)
		a.run(reset + replace)
	}

	// A test start as root leaves no file behind, and the manual's change of the unit needs no extra restart.
	a.run(set("access-log: /var/lib/modmirror/access.log") + replace + "; modmirror config check --test-start" + restart)
	a.run(set("access-log: /var/log/modmirror/access.log")+
		`printf '[Service]\nLogsDirectory=modmirror' > /etc/systemd/system/modmirror.service.d/logs.conf
		systemctl daemon-reload; `+replace+"; modmirror config check"+restart, "test the new ones with modmirror config check")

	a.run(reset+"echo MODMIRROR_LISTEN=192.0.2.1:3000 > modmirror-setup/environment; ! "+replace,
		"--listen 192.0.2.1", "keeps its old files")
	a.run("echo NO_PROXY=.example.com > modmirror-setup/environment; "+replace+" --role voter"+restart,
		"Restart the node to apply: .*environment")
	a.run(`tr '\0' '\n' < /proc/$(systemctl show --value -p MainPID modmirror)/environ`, "^NO_PROXY=.example.com$")

	// The node exits with 1, after which systemd would restart it for ever.
	a.run("systemctl stop modmirror; systemctl reset-failed; "+set("listen: 192.0.2.1:3000")+"! "+replace,
		"keeps its old files")
	a.run("! systemctl is-active modmirror; modmirror config check; systemctl start modmirror")
	a.waitFor("curl -sS http://localhost:3000/readyz", "^ready")
}

// The playbook in deploy/ansible adds a machine to a mirror, and then rotates its secrets.
func TestSystemdAnsible(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	a, b := c.machines["a"], c.machines["b"]
	a.run("dpkg -i modmirror_*.deb; echo expired > git-token; " + initThreeNodes + "; " + install)

	const play = "LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ansible-playbook -u root -i hosts --vault-password-file vault playbook.yaml"
	a.run(`cp modmirror_*.deb modmirror.deb; printf '[modmirror]\nb.example.com zone=dc2 node_role=replica' > hosts; echo password > vault
		LC_ALL=C.UTF-8 ansible-vault encrypt --vault-password-file vault modmirror-setup/*
		cp deploy/ansible/playbook.yaml .`)
	a.run(play, `Install the node.*\nchanged:`)

	const check, process = "modmirror private check git.example.com/team/lib", "systemctl show -p MainPID modmirror"
	b.run("! " + check)
	before := b.run(process)

	a.run("cd modmirror-setup; for f in crt key; do cp /given/renewed.$f tls.$f; done; echo " +
		gittest.Password + " > git-token")
	a.run(play, `Install the node.*\nchanged:`, `Restart the node.*\nskipping:`)
	b.waitCertificate()
	b.run(check+"; "+process, "^"+before+"$")
	b.run("modmirror config check", "^zone .* dc2$", "^role .* replica$")
}
