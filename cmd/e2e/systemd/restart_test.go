//go:build systemd

package systemd

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// A single node fails no build during restarts and an upgrade. systemd keeps its port no longer than that.
func TestSystemdRestart(t *testing.T) {
	t.Parallel()
	s := newInstallSite(t)
	m := s.boot("a.example.com")
	m.install()
	m.run(s.step("systemd", 0))

	for i, action := range []string{"systemctl restart modmirror", "dpkg -i modmirror_*.deb"} {
		before, done := m.run(showProcess), make(chan struct{})
		var builds sync.WaitGroup
		for client := range 2 {
			builds.Go(func() { s.buildUntil(done, m, fmt.Sprintf("m%d-%d", i, client)) })
		}
		_, err := s.docker("exec", "-w", "/root", m.id, "sh", "-ec", action)
		close(done)
		builds.Wait()
		if err != nil || m.run(showProcess) == before {
			t.Fatalf("%s has not restarted the node: %v", action, err)
		}
	}

	const settings, ready = "/etc/modmirror/modmirror.yaml", "curl -sS -m 5 http://localhost:3000/readyz"
	m.run("pid=$(" + showProcess + "); kill -KILL $pid; tail --pid $pid -s 0.05 -f /dev/null\n" +
		"curl -fsS -o /dev/null http://localhost:3000/example.com/hello/@v/v1.0.0.zip")

	// The port follows the settings.
	listen := func(address string) {
		m.run("sed -i '/^listen:/d' " + settings + "; echo 'listen: " + address + "' >> " + settings +
			"; systemctl reset-failed modmirror; systemctl restart modmirror")
	}
	listen("localhost:3002")
	m.waitFor(portState, "^refused$")
	listen("0.0.0.0:3000")
	listen("127.0.0.1:3000")
	m.waitFor(ready, "^ready")

	m.run("systemctl stop modmirror")
	m.waitFor(portState, "^refused$")

	// systemd starts this node again and again.
	m.run("systemctl reset-failed modmirror; systemctl start modmirror; mv " + settings + " /root; ! systemctl restart modmirror")
	m.waitFor(portState, "^refused$")
}

// buildUntil runs builds that each need a new module, until done is closed.
func (s *installSite) buildUntil(done <-chan struct{}, m *machine, name string) {
	for i := 0; ; i++ {
		path := fmt.Sprintf("example.com/%s-%d", name, i)
		s.Add(path + "@v1.0.0\n-- go.mod --\nmodule " + path + "\n")
		app := harness.App + "\nrequire " + path + " v1.0.0\n"
		if err := s.DownloadIn(filepath.Join(s.Dir, path), "http://"+m.address+":3000", app, ""); err != nil {
			s.T.Errorf("build %d of %s: %v", i, name, err)
			return
		}

		select {
		case <-done:
			return
		default:
		}
	}
}
