//go:build systemd

package systemd

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/upstream/git/gittest"
)

// dayTwo does to the tutorial's cluster what the manual tells an operator to do later.
func (c *company) dayTwo() {
	c.addChecksumDatabase()

	alerts := startMonitor(c.machines["ci"])
	for _, task := range []struct {
		name string
		do   func()
	}{
		{"a new certificate", c.renewCertificate},
		{"a second git host", c.addGitHost},
		{"an upload", c.publish},
		{"an edited policy", c.editPolicy},
		{"the timers", func() { c.runTimers(alerts) }},
		{"the new certificate is in use", c.waitCertificate},
		{"no alert", alerts.waitNoAlerts},
		{"HAProxy", c.addBalancer},
		{"a new first machine", func() { c.replaceFirst("b").run(install); c.waitHealth() }},
		{"a build", c.build},
		{"no alert after these faults", func() { startMonitor(alerts.machine).waitNoAlerts() }},
		{"a restore", c.restore},
	} {
		began := time.Now()
		task.do()
		c.T.Logf("%s: %v", task.name, time.Since(began).Round(time.Second))
	}
}

const (
	install      = "modmirror install modmirror-setup"
	bothSettings = " /etc/modmirror/modmirror.yaml modmirror-setup/modmirror.yaml"
)

// build downloads the client's modules into an empty cache, and verifies them.
func (c *company) build() {
	c.T.Helper()
	c.machines["ci"].run("cd app; go clean -modcache; rm go.sum; go mod download all")
}

// follow runs the command that an output advises, which is the first group of the pattern.
func (m *machine) follow(script, advice string) {
	m.s.T.Helper()
	m.run(regexp.MustCompile(advice).FindStringSubmatch(m.run(script, advice))[1])
}

// addChecksumDatabase takes the tutorial's last step, without a bucket.
func (c *company) addChecksumDatabase() {
	const page, section = "checksum-database.md", "Set it up"
	a := c.machines["a"]
	a.run(c.stepOf(page, section, 0) + "for m in b c; do scp -q sumdb.key $m.example.com:; done")
	c.onNodes(c.stepOf(page, section, 1) + c.stepOf(page, "Without a bucket", 0))

	for _, m := range slices.Backward(c.nodes()) { // the leader last, which saves an election
		m.run(c.stepOf(page, section, 2))
		m.waitFor("modmirror status", "^writes +ok")
		m.run("grep ^cluster /etc/modmirror/sumdb/*.key", "^cluster "+m.run("cat modmirror-setup/cluster-id")+"$")
	}
	a.waitFor("modmirror doctor", `^ok +own-sumdb sum.example.com is active(.*\n)+0 failures, 0 warnings`)

	c.machines["ci"].run(a.run("modmirror status | grep -o 'go env -w GOSUMDB.*'") + "; go env -u GONOSUMDB")
	c.build()
}

func (c *company) renewCertificate() {
	c.onNodes(`for dir in /etc/modmirror modmirror-setup; do
		iconv -t UTF-16 /given/renewed.crt > $dir/tls.crt; cp /given/renewed.key $dir/tls.key; done`)
}

func (c *company) waitCertificate() {
	for _, m := range c.nodes() {
		m.waitCertificate()
	}
}

func (m *machine) waitCertificate() {
	m.waitFor("curl -fsSv --connect-to ::localhost: https://goproxy.example.com:3000/readyz", "subject: CN ?= ?renewed")
}

func (c *company) addGitHost() {
	const check = "modmirror private check code.example.com/team/tool"
	c.onNodes("umask 077; echo " + gittest.Password + " | tee modmirror-setup/code-token > /etc/modmirror/code-token\n" +
		`sed -i '/^private:/a\  - {match: code.example.com, token-file: /etc/modmirror/code-token}'` + bothSettings)

	// Root can read the file, and the service cannot.
	a := c.machines["a"]
	a.run("! systemctl reload modmirror")
	a.run("modmirror status", "PROBLEM .*reload failed") // its exit code is 0, as its help says
	a.run("! modmirror config check", "warning: .* cannot read /etc/modmirror/code-token", "would not start")
	a.run("! modmirror doctor", "(?i)^fail .* cannot read /etc/modmirror/code-token")
	a.run(`cd /etc/modmirror; install -m 644 code-token /home/; mv code-token kept; ln -s /home/code-token .
		`+check+" || mv kept code-token", "systemd hides")

	for _, m := range c.nodes() {
		m.follow("! "+check, "run: (chgrp .*)")
		m.run(check+"; systemctl reload modmirror", "clients can get the module")
	}
	a.run(`cd /etc/modmirror; echo 'access-log: ~/log' >> modmirror.yaml; modmirror config check; sed -i '$d' modmirror.yaml`,
		"^access-log .* /var/lib/modmirror/log$")
	c.waitHealth()

	c.logIn("goproxy.example.com:3000", "goproxy.example.com")
	c.machines["ci"].run("cd app; go get code.example.com/team/tool")
}

// publish uploads a version, which all later builds need. The mirror and its backup have the only copies.
func (c *company) publish() {
	c.onNodes(`sed -i '/^private:/a\  - {match: sdk.example.com, uploads: true}'` + bothSettings + "; modmirror reload")
	c.machines["b"].run(`modmirror token add release --publish sdk.example.com > release.token
		mkdir billing; cd billing; echo module sdk.example.com/billing > go.mod; echo package billing > billing.go
		modmirror publish v1.4.0 --include . --server https://goproxy.example.com:3000 --token-file ../release.token`)

	c.machines["ci"].run("cd app; go get sdk.example.com/billing@v1.4.0", "added sdk.example.com/billing v1.4.0")
}

func (c *company) editPolicy() {
	c.onNodes("echo '  - {deny: example.net/old, reason: unmaintained}' >> modmirror-setup/policy.yaml")
	c.machines["b"].follow(install, "run: (modmirror policy test .*)")

	c.machines["c"].waitFor("modmirror policy show", "unmaintained")
	if out := c.machines["c"].run(install); strings.Contains(out, "warning") {
		c.T.Errorf("the policy is applied, but install says:\n%s", out)
	}
}

func (c *company) runTimers(alerts monitor) {
	c.onNodes(`for timer in modmirror-backup.timer modmirror-drill.timer; do
		systemctl is-enabled $timer; systemctl is-active $timer; done`)
	a, b := c.machines["a"], c.machines["b"]
	a.run("systemd-analyze verify --man=no /etc/systemd/system/modmirror-[a-z]*", `\A\z`)

	// The place is on the node's own disk.
	c.machines["c"].run("mount --bind /backup /mnt; umount /backup; "+install+
		"; systemctl start modmirror-backup; mount --bind /mnt /backup", "warning: /backup is on the disk of the node")

	// The disk is not mounted.
	a.run(`echo '/vault /backup none bind,noauto' >> /etc/fstab; mount --bind /backup /mnt; umount /backup
		! systemctl start modmirror-backup`)
	a.run("ls -A /backup; sed -i /vault/d /etc/fstab; mount --bind /mnt /backup", `\A\z`)
	alerts.waitFor(query(`ALERTS{alertname="ModmirrorProblem"}`), `"kind":"backup"`)
	b.waitFor("modmirror cluster status || true", "modmirror-backup has failed")

	// Two machines share the disk. The units lack the node's --sumdb, which the drill needs.
	b.run("systemctl start --no-block modmirror-drill")
	a.follow("modmirror status", "rerun it with (systemctl start [a-z-]+)")
	b.waitFor("journalctl -u modmirror-drill", "the backup is good")
	c.waitHealth()
}

// addBalancer puts HAProxy on the client's machine, with TLS on both sides.
func (c *company) addBalancer() {
	ci := c.machines["ci"]
	ci.run(`cd /etc/haproxy; cp /given/renewed.crt tls.crt; cp /given/renewed.key tls.key
		sed '/setenv NODE_CA/s,@system-ca,/etc/haproxy/tls.crt,' ~/deploy/balancer/haproxy.cfg > haproxy.cfg
		systemctl restart haproxy; echo 127.0.0.1 goproxy.example.com >> /etc/hosts
		go env -w GOPROXY=https://goproxy.example.com`)

	for _, m := range c.nodes() {
		m.run("sed -i '/^listen:/a trusted-proxies: ["+ci.address+"]'"+bothSettings+"; modmirror reload",
			"restart the node to apply: trusted-proxies")
		m.run("systemctl restart modmirror")
		m.waitFor("modmirror status", "^writes +ok")
	}

	c.waitHealth()
	c.waitBalancer()
	c.build()
}

func (c *company) waitBalancer() {
	c.machines["ci"].waitFor("curl -fsS https://goproxy.example.com/readyz", "^ready")
}

// restore starts again after the loss of all machines, from the nightly backup and the setup directory.
func (c *company) restore() {
	a, ci := c.machines["a"], c.machines["ci"]
	c.onNodes(`systemctl kill -s KILL modmirror; systemctl stop modmirror
		find /var/lib/modmirror/ /etc/modmirror/ -mindepth 1 -delete`)
	a.run("! "+install, "restore a backup")

	a.run("modmirror restore /backup/modmirror --data-dir /var/lib/modmirror")
	c.onNodes(install)
	a.run("modmirror policy show", "unmaintained")

	// Without a bucket, the key must not sign for the new cluster.
	a.waitFor("modmirror status", "sum.example.com.*inherited")
	a.run(`ID=$(modmirror status | awk '$1 == "cluster" {print $2}')
		modmirror sumdb key sum2.example.com /backup/sum2.key --cluster $ID`)
	c.onNodes(`install -m 600 /backup/sum2.key modmirror-setup/sumdb/
		sed -i s,/sumdb.key,/sum2.key, modmirror-setup/modmirror.yaml
		` + install + " --replace")
	a.waitFor("modmirror status", "sum2.example.com: active")
	a.run("echo retire | modmirror sumdb retire sum.example.com")
	ci.run(a.run("modmirror status | grep -o 'go env -w GOSUMDB.*'"))

	a.run("mv /backup/modmirror /backup/modmirror.old; systemctl start modmirror-drill")
	c.waitHealth()
	c.waitBalancer()
	c.build()
	startMonitor(ci).waitNoAlerts()
}
