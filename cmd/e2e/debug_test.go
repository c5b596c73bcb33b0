//go:build long

package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// Neither the archive nor the access log has a secret or a private name, although the node knows many.
func TestDebugArchiveAndAccessLog(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	public, private := s.AddPublic("lib"), s.AddPrivate("payroll")
	log := filepath.Join(s.Dir, "access.log")
	flags := []string{s.KeyFlag(), s.PrivateFlag("merger.example.test/plans"), "--access-log", log,
		"--upstream", strings.Replace(s.Upstream.URL(), "://", "://user:hunter2@", 1) + ",http://127.0.0.1:1/pathsecret",
		"--refusals-to", "https://127.0.0.1:1/hooksecret?key=querysecret",
		"--webhook-secret-file", s.Write("webhook", "websecret-0123456789")}
	p := s.Start(flags...)
	s.WaitSigned(p, 0)
	token := s.AddReadToken("ci", harness.CompanyHost)
	login := harness.CompanyLogin(p, token)
	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	s.WantStatus(login, "/"+private.Path+"/@v/v1.0.0.zip", http.StatusOK)
	s.WantStatus(login, harness.CompanyDB+"/lookup/"+private.String(), http.StatusOK)
	s.WantStatus(p, "/merger.example.test/plans/@v/list?token="+token, http.StatusForbidden)
	s.WantStatus(p, "/v1/tokens", http.StatusUnauthorized)
	s.Vault.Status("/", http.StatusUnauthorized, "")
	s.Get(login, "/"+private.Path+"/@v/v1.1.0.zip") // the status names the entry now
	if _, _, err := harness.CompanyGet(t.Context(), login, "/"+public.Path+"/@v/v1.0.0.zip", "Traceparent", trace); err != nil {
		t.Fatal(err)
	}
	waitLine := func(parts ...string) {
		t.Helper()
		read := func() string { return harness.ReadFile(t, log) }
		s.WaitFor(fmt.Sprint("a line with ", parts), func() bool { return harness.HasLine(read(), parts...) }, read)
	}
	waitLine(`"client":"token ci"`, `"module":"example.com/lib"`, `"outcome":"fetched"`, `"status":200`, trace)
	waitLine(`"client":"token ci"`, `"module":"(private)"`, `"class":"zip"`, `"status":200`)
	waitLine(`"client":"127.0.0.1"`, `"path":"/v1/tokens"`, `"status":401`)

	archive := filepath.Join(s.Dir, "debug.tar.gz")
	s.WantContains(s.MustRun("debug", archive, "--seconds", "1", "--data-dir", s.Data), "with 9 parts")
	if out, code := s.Site.RunWithExitCode("debug", archive, "--data-dir", s.Data); code != 2 {
		t.Errorf("debug overwrites a file: exit code %d\n%s", code, out)
	}
	files := unpackDebug(t, harness.ReadFile(t, archive))
	files["access log"] = harness.ReadFile(t, log)
	s.WantContains(files["settings.json"], "access.log", "(private entry 1)")
	s.WantContains(files["status.json"], "(private entry 2) refuses")
	s.WantContains(files["cluster.json"], `"nodes"`)
	s.WantContains(files["metrics.txt"], "modmirror_mirror_requests_total{")
	s.WantContains(files["goroutines.txt"], "server.Serve")
	s.WantContains(files["goroutineleak.pprof"], "goroutineleak")
	s.WantContains(files["heap.pprof"], "inuse_space")
	s.WantContains(files["cpu.pprof"], "nanoseconds")
	clusterToken := strings.Split(harness.ReadFile(t, filepath.Join(s.Data, "cluster-token")), ".")[1]
	signingKey := harness.Tail(regexp.MustCompile(`PRIVATE\+KEY\+\S+`).FindString(harness.ReadFile(t, s.Key.File)), 20)
	for _, secret := range []string{token, clusterToken, signingKey, "hunter2",
		"pathsecret", "hooksecret", "querysecret", "websecret", "payroll", "merger", harness.CompanyHost} {
		for name, text := range files {
			if strings.Contains(text, secret) {
				t.Errorf("%s has %q", name, secret)
			}
		}
	}

	s.MustStop(p)
	p = s.Start(append(flags, "--access-log-private")...)
	s.WantStatus(harness.CompanyLogin(p, token), "/"+private.Path+"/@v/v1.0.0.mod", http.StatusOK)
	waitLine(`"module":"`+private.Path+`"`, `"outcome":"hit"`)
}

// A node that hangs while it opens shows where, and the command names the missing parts.
func TestDebugOfANodeThatDoesNotStart(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 1)
	n, pipe := s.Nodes[0], filepath.Join(s.Dir, "never-written")
	if out, err := exec.Command("mkfifo", pipe).CombinedOutput(); err != nil {
		t.Fatalf("mkfifo: %v %s", err, out)
	}
	n.Extra = []string{"--bootstrap-expect", "1", "--webhook-secret-file", pipe}
	s.Launch(n)
	var said string
	s.WaitFor("the hanging goroutine", func() bool {
		archive, stderr, err := s.TryRun("debug", "-", "--seconds", "0", "--peer", n.Peer, "--cluster-token-file", s.Token)
		said = stderr
		return err != nil && archive != "" && strings.Contains(unpackDebug(t, archive)["goroutines.txt"], "webhook.Open")
	}, func() string { return said })
	if !harness.HasLine(said, "status.json is missing", "still starting") {
		t.Errorf("modmirror debug says:\n%s", said)
	}
	_, said, err := s.TryRun("cluster", "status", "--peer", n.Peer, "--cluster-token-file", s.Token)
	if err == nil || !strings.Contains(said, "the node is starting") {
		t.Errorf("modmirror cluster status ends with %v:\n%s", err, said)
	}
}

// unpackDebug returns the files of an archive by their base names, with the profiles inflated.
func unpackDebug(t *testing.T, archive string) map[string]string {
	inflate := func(r io.Reader) []byte {
		z, err := gzip.NewReader(r)
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(z)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	files := map[string]string{}
	r := tar.NewReader(bytes.NewReader(inflate(strings.NewReader(archive))))
	for h, err := r.Next(); err == nil; h, err = r.Next() {
		b, _ := io.ReadAll(r) // from memory
		if strings.HasSuffix(h.Name, ".pprof") {
			b = inflate(bytes.NewReader(b))
		}
		files[path.Base(h.Name)] = string(b)
	}
	return files
}
