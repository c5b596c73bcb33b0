package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/task"
)

const (
	dialTimeout  = 3 * time.Second
	startTimeout = 2 * time.Minute
)

// ThisMachine returns the local machine, which must run systemd and have the modmirror package
// installed.
func ThisMachine(template, actor string) (*Machine, error) {
	unit := config.SystemUnit
	if _, err := os.Stat(unit.Running); err != nil {
		return nil, errors.New("this machine does not run systemd; for containers, see docs/install.md#containers")
	}
	if os.Geteuid() != 0 {
		return nil, errors.New("run this command as root (sudo): it writes to /etc/modmirror, and starts the service")
	}

	m := &Machine{
		Account:      config.ServiceAccount(),
		Etc:          filepath.Dir(unit.Config),
		Units:        unit.Units,
		DataDir:      unit.DataDir,
		Template:     template,
		Actor:        actor,
		IsRunning:    isServiceRunning,
		Start:        startService,
		Stop:         stopService,
		CheckStart:   checkStart,
		StartTimers:  startTimers,
		IsPortOpen:   isPortOpen,
		QueryCluster: queryCluster,
		Reload:       reloadNode,
	}

	_, etcErr := os.Stat(m.Etc)
	_, dataDirErr := os.Stat(m.DataDir)
	if m.Account == nil || etcErr != nil || dataDirErr != nil {
		return nil, fmt.Errorf("install the modmirror package first, which creates the user %s, %s and %s",
			config.Service, m.Etc, m.DataDir)
	}
	return m, nil
}

// isServiceRunning reports whether the node is running, even if it is still looking for its
// cluster.
func isServiceRunning(ctx context.Context) bool {
	state := config.ServiceProperty(ctx, "ActiveState")
	return state != "inactive" && state != "failed"
}

// startService starts the service. If the node does not serve, the error ends with its log, which
// has the reason also if the process has crashed, or systemd could not start it.
func startService(ctx context.Context) error {
	err := startAndWait(ctx)
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w\nIts log (journalctl -u modmirror) ends with:\n%s", err, logTail(ctx))
}

// logTail returns the last lines of the service's log, or the reason why it cannot.
func logTail(ctx context.Context) string {
	// An operator who interrupts the wait wants the reason too.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()

	_ = exec.CommandContext(ctx, "journalctl", "--sync").Run() // at worst, the newest lines are missing
	out, err := exec.CommandContext(ctx, "journalctl", "--unit", config.Service, "--lines=10", "--output=cat").Output()
	if err != nil {
		return fmt.Sprintf("(journalctl failed: %v)", err)
	}
	return strings.TrimSpace(string(out))
}

// startAndWait starts the service and waits until the node is serving. It has to poll, because
// systemctl may return while the node is still looking for its cluster.
func startAndWait(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	out, err := exec.CommandContext(ctx, "systemctl", "enable", "--quiet", "--now", config.Service).CombinedOutput()
	if err != nil && ctx.Err() == nil {
		reason, _, _ := strings.Cut(string(out), "\n")
		return fmt.Errorf("%w (systemctl: %s)", errExited, cmp.Or(reason, err.Error()))
	}

	state := "starting"
	for {
		active := config.ServiceProperty(ctx, "ActiveState")
		status := config.ServiceProperty(ctx, "StatusText")
		if active == "active" && status != "" && !strings.HasPrefix(status, runfile.NotReady) {
			return nil
		}

		// After most errors, the unit does not fail, but waits for its next restart.
		awaitsRestart := active == "activating" &&
			strings.HasPrefix(config.ServiceProperty(ctx, "SubState"), "auto-restart")
		if active == "failed" || active == "inactive" || awaitsRestart {
			return fmt.Errorf("%w (its process has ended)", errExited)
		}

		if ctx.Err() == nil { // otherwise a query was cut short
			state = cmp.Or(status, active, state)
		}
		if !task.Sleep(ctx, 100*time.Millisecond) {
			break
		}
	}

	return fmt.Errorf("the node does not serve yet (%s)", state)
}

func stopService(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	if out, err := exec.CommandContext(ctx, "systemctl", "stop", config.Service).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl stop: %s (%v)", strings.TrimSpace(string(out)), err)
	}
	return nil
}

// checkStart runs "modmirror config check" for the installed files. That needs a process of its own,
// because the command takes on the variables and the user of the service.
func checkStart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	program, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, program, "config", "check", config.SystemUnit.Config)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}

	_, err = cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		reason := cmp.Or(strings.TrimSpace(string(exit.Stderr)), exit.String())
		return fmt.Errorf("modmirror config check fails:\n%s", reason)
	}
	return err
}

func startTimers(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	args := append([]string{"enable", "--quiet", "--now"}, names...)
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("the node runs, but its backup does not: %s (%v)", strings.TrimSpace(string(out)), err)
	}
	return nil
}

// reloadNode makes the local node read its settings again. It waits for a node that is starting.
func reloadNode(ctx context.Context) (api.Reloaded, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	retryUntil := time.Now().Add(15 * time.Second)
	for {
		r, err := api.Reload.Call(ctx, &client.Client{DataDir: config.SystemUnit.DataDir}, api.None{})
		if err == nil || time.Now().After(retryUntil) || !task.Sleep(ctx, 500*time.Millisecond) {
			return r, err
		}
	}
}

// queryCluster queries the local node for the cluster's members and policy. It retries long enough
// for a leader election to finish.
func queryCluster(ctx context.Context) (Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	for {
		c, err := queryClusterOnce(ctx)
		if err == nil || !task.Sleep(ctx, 500*time.Millisecond) {
			return c, err
		}
	}
}

func queryClusterOnce(ctx context.Context) (c Cluster, err error) {
	node := &client.Client{DataDir: config.SystemUnit.DataDir}
	view, err := node.View(ctx)
	if err != nil {
		return c, err
	}
	for _, member := range view.Nodes {
		c.Addresses = append(c.Addresses, member.Address)
	}

	policy, err := api.ShowPolicy.Call(ctx, node, api.PolicyQuery{})
	if err != nil {
		return c, err
	}
	c.Policy = policy.Text

	history, err := api.PolicyHistory.Call(ctx, node, api.None{})
	if err != nil {
		return c, err
	}
	for _, p := range history[min(1, len(history)):] { // the first is in force
		earlier, err := api.ShowPolicy.Call(ctx, node, api.PolicyQuery{Version: fmt.Sprint(p.Version)})
		if err != nil {
			return c, err
		}
		c.EarlierPolicies = append(c.EarlierPolicies, earlier.Text)
	}
	return c, nil
}

func isPortOpen(ctx context.Context, address string) bool {
	dialer := egress.NewDialer(nil)
	dialer.Timeout = dialTimeout
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}
