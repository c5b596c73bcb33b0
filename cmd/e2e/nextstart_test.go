//go:build long

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

func TestSettingsThatWouldStopTheNextStartAreRefused(t *testing.T) {
	t.Parallel()
	s := startReloading(t)
	short := s.Write("short", "x\n")
	check := func() (string, int) { return s.Site.RunWithExitCode("config", "check", "--data-dir", s.Data) }

	for settings, want := range map[string]string{
		"access-log: FILE.d/access.log":                                 "--access-log",
		"webhook-secret-file: FILE":                                     "--webhook-secret-file",
		"{listen-cert: FILE, listen-key: FILE}":                         "--listen-cert",
		"{peer-ca: FILE, peer-cert: FILE, peer-key: FILE}":              "--peer-ca",
		"{otlp-endpoint: 'http://127.0.0.1:1', otlp-header-file: FILE}": "--otlp-header-file",
		"{bucket: 's3://acme', bucket-endpoint: 'http://127.0.0.1:1', bucket-ca-file: FILE, " +
			"bucket-access-key-file: FILE, bucket-secret-key-file: FILE}": "no PEM certificate",
	} {
		s.reload(strings.ReplaceAll(settings, "FILE", short), 2, "the next start would fail", want)
		if out, code := check(); code != 2 || !strings.Contains(out, want) {
			t.Errorf("with %s, config check exits with %d, want 2 and %q:\n%s", settings, code, want, out)
		}
	}

	log := filepath.Join(s.Dir, "access.log")
	s.reload("access-log: "+log, 0, "restart the node to apply: access-log")
	if out, code := check(); code != 0 || strings.Contains(out, "not tested") {
		t.Errorf("config check exits with %d, want a tested start:\n%s", code, out)
	}
	if _, err := os.Stat(log); err == nil {
		t.Error("a test start has created the access log")
	}
}

func TestReloadTriesANewAddress(t *testing.T) {
	t.Parallel()
	s := &reloading{Company: harness.NewCompany(t, 0)}
	own, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}

	// The harness would set the address with a flag, which a reload does not change.
	file := s.Write("modmirror.yaml", "listen: "+own)
	node := exec.Command(s.Bin, append([]string{"serve", "--config", file}, s.Flags()...)...)
	node.Env = s.Env()
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = node.Process.Kill(), node.Wait() }()

	var out string
	s.WaitWithin(time.Minute, "the node's start", func() bool {
		var code int
		out, code = s.Site.RunWithExitCode("reload", "--data-dir", s.Data)
		return code == 0
	}, func() string { return out })

	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()

	s.reload("listen: "+strings.Replace(own, "127.0.0.1", "localhost", 1), 0, "restart the node to apply: listen")
	s.reload("listen: "+strings.Replace(own, ":", ":0", 1), 0, "restart the node to apply: listen")
	s.reload("listen: "+other.Addr().String(), 2, "another process uses this address")
	s.reload("{listen: "+own+", peer-listen: "+own+"}", 2, "the internal port")
	s.reload("{listen: "+own+", peer-listen: "+other.Addr().String()+"}", 2, "--peer-listen", "another process")
}

func TestNodeOfASetupDirectoryWarnsOfItsUnappliedPolicy(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	dir := filepath.Join(m.Dir, "setup")
	m.wantSuccess("modmirror install", "init", dir, "--name", "127.0.0.1", "--nodes", "127.0.0.1", "--advisories", "off")
	file := filepath.Join(dir, "policy.yaml")
	if err := os.WriteFile(file, []byte("rules: [{deny: example.com/denied}]\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	address, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}

	// If another node responded at the default port, this one would wait to join it.
	settings := filepath.Join(dir, "modmirror.yaml")
	text := strings.ReplaceAll(harness.ReadFile(t, settings), "127.0.0.1:3001", address)
	if err := os.WriteFile(settings, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	p := m.serve("a", "--config", settings, "--peer-listen", address)
	poll.WaitWithin(t, time.Minute, "the warning", func() bool {
		return strings.Contains(p.Output(), "modmirror policy apply "+file+" --keep-waivers")
	}, p.Output)

	m.wantSuccess("", "policy", "test", file, "--keep-waivers")
	m.wantSuccess("", "policy", "apply", file, "--keep-waivers")
}

func TestReloadProbesOnlyAChangedBucket(t *testing.T) {
	t.Parallel()

	// Once the node runs, the server ignores conditional writes, so that any further probe fails.
	var hasStarted atomic.Bool
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !hasStarted.Load() || !strings.HasSuffix(r.URL.Path, "/conditional-write-probe") {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	t.Cleanup(bucket.Close)

	s := &reloading{Company: harness.NewCompany(t, 0)}
	key := filepath.Join(s.Dir, "own.key")
	if out, code := s.Site.RunWithExitCode("sumdb", "key", "sum.example.com", key); code != 0 {
		t.Fatalf("sumdb key exits with %d:\n%s", code, out)
	}
	settings := fmt.Sprintf("own-sumdb-key-file: %s\nown-sumdb-bucket: true\nbucket-endpoint: %s\n"+
		"bucket-access-key-file: %s\nbucket-secret-key-file: %[3]s\n", key, bucket.URL, s.Write("secret", "secret\n"))
	s.Start("--config", s.Write("modmirror.yaml", settings+"bucket: s3://acme\n"))
	hasStarted.Store(true)

	s.reload(settings+"bucket: s3://acme\nbucket-keep: 100h", 0, "restart the node to apply: bucket-keep")
	s.reload(settings+"bucket: s3://other", 2, "the next start would fail", "conditional")
}

func TestSecretFromAPipeIsNotReadAgain(t *testing.T) {
	t.Parallel()
	s := startReloading(t)
	pipe := filepath.Join(s.Dir, "pipe")
	if out, err := exec.Command("mkfifo", pipe).CombinedOutput(); err != nil {
		t.Fatalf("mkfifo: %v: %s", err, out)
	}

	const want = "can be read only once"
	s.reload("webhook-secret-file: "+pipe, 0, want)
	if out, code := s.Site.RunWithExitCode("config", "check", "--data-dir", s.Data); code != 0 || !strings.Contains(out, want) {
		t.Errorf("config check exits with %d, want 0 and %q:\n%s", code, want, out)
	}
}
