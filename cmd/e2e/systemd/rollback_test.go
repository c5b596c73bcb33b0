//go:build systemd

package systemd

import (
	"regexp"
	"runtime"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// A single node is upgraded and rolled back with the commands of docs/upgrade.md. It keeps the
// versions and revocations of both releases.
func TestSystemdRollback(t *testing.T) {
	t.Parallel()
	_, mounts := releaseMounts(t)
	s := newInstallSite(t)
	m := s.boot("a.example.com", mounts...)

	m.run("mkdir -p /backup; " + lastPackage)
	m.run("mkdir old; mv /backup/old.deb old/modmirror_0.0.0_" + runtime.GOARCH + ".deb; dpkg -i old/*.deb")
	m.run(s.step("systemd", 0))
	m.waitServing(harness.App)
	m.run("modmirror token add leaked --read corp.example")

	m.install("Restarting modmirror")
	finalized := "^nothing is left to do"
	if harness.HasRollbackWindow() {
		m.waitFor("modmirror cluster status || true", "^a rollback is possible until")
		finalized = "^done"
	}
	s.Add(newModule)
	m.waitServing(newApp)
	m.run("modmirror token revoke leaked")

	s.Upstream.Down(true) // from here on, only stored data can answer
	m.run(s.stepOf("upgrade.md", "Roll back", 0))
	m.waitFor("modmirror status", "^modmirror +"+regexp.QuoteMeta(harness.LastRelease.Version()))
	m.waitServing(harness.App)
	m.waitServing(newApp)
	m.run("systemctl is-enabled modmirror; modmirror audit", "token revoke.*leaked")

	m.install("Restarting modmirror")
	m.waitServing(newApp)
	m.run("modmirror cluster finalize --yes", finalized)
}
