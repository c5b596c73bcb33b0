//go:build systemd

package systemd

import (
	"fmt"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// systemd restarts a node that has crashed, but not one with a wrong setting.
func TestSystemdRestartsCrashedNode(t *testing.T) {
	t.Parallel()
	s := newInstallSite(t)
	m := s.boot("a.example.com")
	m.install()
	m.run(s.step("systemd", 0))
	m.waitServing(harness.App)

	// The Go runtime ends the process after these signals as it does after a panic.
	for i, signal := range []string{"ABRT", "SEGV", "QUIT"} {
		m.run("kill -" + signal + " $(" + showProcess + ")")
		m.waitFor("systemctl show -p NRestarts modmirror", fmt.Sprintf("^NRestarts=%d$", i+1))
		m.waitServing(harness.App)
	}
	m.run("cat /proc/$("+showProcess+")/limits", "^Max core file size +0 +0 ")

	m.run("echo 'no-such-key: 1' >> /etc/modmirror/modmirror.yaml; systemctl reset-failed modmirror\n" +
		"! systemctl restart modmirror")
	m.run("systemctl show -p SubState -p ExecMainStatus modmirror", "^SubState=failed$", "^ExecMainStatus=2$")
}
