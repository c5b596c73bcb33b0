//go:build bench && linux

package bench

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"text/template"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// server is one of the servers that are compared, in processes of its own.
type server struct {
	url    string
	plain  string // nginx only: a second URL, which never has TLS
	header string // a header for wrk to send; "": none
	pids   []int
	stop   func() error
}

// startNginx starts nginx with testdata/bench/<name>.conf in the new directory dir. It serves the
// files in root, and fetches from upstream. If dir has server.pem and server.key, it speaks TLS.
func startNginx(ctx context.Context, name, dir, root, upstream string) (*server, error) {
	listen, err := harness.FreeAddress()
	if err != nil {
		return nil, err
	}
	plain, err := harness.FreeAddress()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	user := "" // the current user
	if os.Geteuid() == 0 {
		user = "user root;"
	}
	conf := filepath.Join(dir, "nginx.conf")
	f, err := os.Create(conf)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	tmpl, err := template.ParseFiles(filepath.Join("testdata", name+".conf"))
	if err != nil {
		return nil, err
	}
	vars := map[string]string{"User": user, "Dir": dir, "Root": root, "Listen": listen, "Plain": plain, "Upstream": strings.TrimPrefix(upstream, "http://")}
	if _, err := os.Stat(filepath.Join(dir, "server.pem")); err == nil {
		vars["TLS"] = "on"
	}
	if err := tmpl.Execute(f, vars); err != nil {
		return nil, err
	}
	if err := needTool(nginxPath()); err != nil {
		return nil, err
	}
	cmd := exec.Command(nginxPath(), "-p", dir, "-c", conf, "-e", filepath.Join(dir, "error.log"))
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	s := &server{url: "http://" + listen, plain: "http://" + plain}
	s.stop = func() error {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		kill := time.AfterFunc(10*time.Second, func() { _ = cmd.Process.Kill() })
		defer kill.Stop()
		return cmd.Wait()
	}
	if err := waitStatus(ctx, s.url+"/", 5*time.Second, func(status int) bool { return status != 0 }); err != nil {
		_ = s.stop() // the original error is more useful
		return nil, fmt.Errorf("nginx with %s: %w", conf, err)
	}
	for settled := false; !settled && ctx.Err() == nil; {
		s.pids, settled = family(cmd.Process.Pid)
	}
	return s, nil
}

// nginxPath finds nginx, also in directories that are only in root's PATH.
func nginxPath() string {
	if p, err := exec.LookPath("nginx"); err == nil {
		return p
	}
	return "/usr/sbin/nginx"
}

// startMirror starts modmirror on a data directory. The upstream also serves the checksum database.
func (b *bench) startMirror(data, upstream string, flags ...string) (*server, error) {
	return b.startBinary(b.bin, data, upstream, flags...)
}

func (b *bench) startBinary(bin, data, upstream string, flags ...string) (*server, error) {
	p, err := harness.StartProcess(bin, b.work, filepath.Join(b.work, "modmirror.log"), append(os.Environ(), harness.NoInternet),
		append(mirrorArgs(data, upstream), flags...))
	if err != nil {
		return nil, err
	}
	return &server{url: p.URL, pids: []int{p.Cmd.Process.Pid}, stop: func() error { return p.Stop(30 * time.Second) }}, nil
}

func mirrorArgs(data, upstream string) []string {
	return []string{"--data-dir", data, "--upstream", upstream, "--sumdb", databaseKey + " " + upstream + "/sumdb/" + database,
		"--log-level", "warn", "--drain-delay", "0s"}
}

// waitStatus polls url until good accepts the status. Status 0 means no answer.
func waitStatus(ctx context.Context, url string, limit time.Duration, good func(int) bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	var status int
	var err error
	isGood := func() bool {
		status, err = harness.HTTPStatus(ctx, url)
		return good(status)
	}
	if !poll.WaitUntil(limit, isGood) {
		return fmt.Errorf("%s: status %d, %v", url, status, err)
	}
	return nil
}

func isOK(status int) bool { return status == http.StatusOK }

// startStatic starts nginx with the files in tree, until the test ends.
func (b *bench) startStatic(t *testing.T, name, tree string) *server {
	s, err := startNginx(b.ctx, "static", filepath.Join(b.work, name), tree, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, s.stop()) })
	return s
}
