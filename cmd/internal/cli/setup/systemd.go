package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
)

const (
	service     = "modmirror" // the name of the unit and of its user
	dialTimeout = 3 * time.Second
	startWait   = 2 * time.Minute
)

// ThisMachine returns the machine of this process. It must have systemd and the package.
func ThisMachine(template, actor string) (*Machine, error) {
	unit := config.SystemUnit
	if _, err := os.Stat(unit.Running); err != nil {
		return nil, errors.New("this machine does not run systemd; for containers, see docs/install-reference.md")
	}
	if os.Geteuid() != 0 {
		return nil, errors.New("run this command as root (sudo): it writes to /etc/modmirror, and starts the service")
	}
	m := &Machine{Etc: filepath.Dir(unit.Config), DataDir: unit.DataDir, Template: template, Actor: actor,
		IsRunning: isServiceRunning, Start: startService, Answers: isPortOpen}
	u, err := user.Lookup(service)
	_, noEtc := os.Stat(m.Etc)
	_, noData := os.Stat(m.DataDir)
	if err := errors.Join(err, noEtc, noData); err != nil {
		return nil, fmt.Errorf("install the modmirror package first, which creates the user and the directories: %v", err)
	}
	if m.UID, err = strconv.Atoi(u.Uid); err == nil {
		m.GID, err = strconv.Atoi(u.Gid)
	}
	return m, err
}

// isServiceRunning includes a node that is still looking for its cluster.
func isServiceRunning(ctx context.Context) bool {
	state := serviceProperty(ctx, "ActiveState")
	return state != "inactive" && state != "failed"
}

// startService waits until the node serves. systemd alone does not: a node counts as started while
// it still looks for its cluster.
func startService(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	out, err := exec.CommandContext(ctx, "systemctl", "enable", "--quiet", "--now", service).CombinedOutput()
	if err != nil && ctx.Err() == nil {
		reason, _, _ := strings.Cut(string(out), "\n")
		return fmt.Errorf("the files are installed, but the node does not start; see journalctl -u modmirror: %s (%v)",
			reason, err)
	}
	state := "starting"
	for ok := true; ok; ok = artifact.Sleep(ctx, 100*time.Millisecond) {
		active, status := serviceProperty(ctx, "ActiveState"), serviceProperty(ctx, "StatusText")
		if active == "active" && status != "" && !strings.HasPrefix(status, "not ready") {
			return nil
		}
		if state = cmp.Or(status, active, state); active == "failed" {
			break
		}
	}
	return fmt.Errorf("the files are installed, but the node does not serve yet (%s); see journalctl -u modmirror. "+
		"The other nodes must be able to reach its internal port", state)
}

// serviceProperty returns a property of the unit, or "" if systemd does not answer.
func serviceProperty(ctx context.Context, name string) string {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "systemctl", "show", "--value", "--property", name, service).Output()
	return strings.TrimSpace(string(out))
}

func isPortOpen(ctx context.Context, address string) bool {
	dialer := net.Dialer{Timeout: dialTimeout}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}
