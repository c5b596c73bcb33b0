//go:build systemd

package systemd

import (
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

// The manual's playbook adds a machine to a mirror, and then rotates its secrets.
func TestSystemdAnsible(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	a, b := c.machines["a"], c.machines["b"]
	a.run("dpkg -i modmirror_*.deb; echo expired > git-token; " + initThreeNodes + "; " + install)

	const play = "LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ansible-playbook -u root -i hosts --vault-password-file vault play.yaml"
	a.run(`cp modmirror_*.deb modmirror.deb; printf '[modmirror]\nb.example.com zone=dc2' > hosts; echo password > vault
		LC_ALL=C.UTF-8 ansible-vault encrypt --vault-password-file vault modmirror-setup/*
		cat > play.yaml <<'END'` + "\n" + c.step("Install with Ansible", 0) + "END")
	a.run(play, `Install the node.*\nchanged:`)

	const check, process = "modmirror private check git.example.com/team/lib", "systemctl show -p MainPID modmirror"
	b.run("! " + check)
	before := b.run(process)

	a.run("cd modmirror-setup; for f in crt key; do cp /given/renewed.$f tls.$f; done; echo " +
		gittest.Password + " > git-token")
	a.run(play, `Install the node.*\nchanged:`, `Restart the node.*\nskipping:`)
	b.waitCertificate()
	b.run(check+"; "+process, "^"+before+"$")
	b.run("modmirror config check", "^zone .* dc2$")
}
