//go:build bench && linux

package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// These rules cost time, and refuse nothing that is stored.
const (
	denyRules = `rules:
  - {deny: example.com/malware, reason: malicious}
  - {deny: golang.org/x/mod, versions: v0.0.1, reason: a known flaw}
`
	holdRule = `  - {hold: "*", for: 1h}` + "\n"
)

// company is how companies run a mirror: with TLS, a token on each request, a policy and the ledger.
type company struct {
	dir   string // has ca.pem, server.pem and server.key
	roots *x509.CertPool
}

func (b *bench) newCompany(t *testing.T, policy string) company {
	t.Helper()
	c := company{dir: filepath.Join(b.work, filepath.Base(t.Name())+"-tls"), roots: x509.NewCertPool()}
	report(t, os.Mkdir(c.dir, 0o755))
	authority := harness.NewAuthority(t, c.dir)
	authority.Issue("server", time.Now().Add(time.Hour))
	c.roots.AddCert(authority.Cert)
	report(t, os.WriteFile(filepath.Join(c.dir, "policy.yaml"), []byte(policy), 0o600))
	return c
}

// flags are those of modmirror serve.
func (c company) flags() []string {
	return []string{"--listen-cert", filepath.Join(c.dir, "server.pem"), "--listen-key", filepath.Join(c.dir, "server.key"), "--require-login"}
}

// client returns a client with connections of its own, which speaks HTTP/2 like the go command.
func (c company) client() *http.Client {
	return &http.Client{Transport: &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{RootCAs: c.roots}}}
}

// waitReady waits until p, which was launched with the flags of c, is ready.
func (c company) waitReady(t *testing.T, p *harness.Process) {
	t.Helper()
	p.URL, p.Client = withTLS(p.URL), c.client()
	if err := p.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
}

func withTLS(url string) string { return strings.Replace(url, "http://", "https://", 1) }

// setUp applies the policy at the mirror with the given data directory, and returns a new token.
func (c company) setUp(t *testing.T, bin, data string) string {
	t.Helper()
	var out []byte
	for _, args := range [][]string{{"policy", "apply", filepath.Join(c.dir, "policy.yaml")}, {"token", "add", "ci", "--read", "*"}} {
		cmd := exec.CommandContext(t.Context(), bin, append(args, "--data-dir", data)...)
		errs := new(strings.Builder)
		cmd.Stderr = errs
		var err error
		if out, err = cmd.Output(); err != nil {
			t.Fatalf("modmirror %q: %v\n%s", args, err, errs)
		}
	}
	return strings.TrimSpace(string(out))
}

// startNginx starts nginx with testdata/<name>.conf, and with TLS.
func (c company) startNginx(t *testing.T, name, root, upstream string) *server {
	t.Helper()
	s, err := startNginx(t.Context(), name, c.dir, root, upstream)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, s.stop()) })
	s.url = withTLS(s.url)
	return s
}

// overTLS measures hits over TLS. The go command speaks HTTP/2 there.
func (b *bench) overTLS(t *testing.T) {
	if _, err := exec.LookPath("h2load"); err != nil {
		t.Fatalf("%v: on Debian, apt-get install nghttp2-client", err)
	}
	c := b.newCompany(t, denyRules+holdRule)
	peer := c.startNginx(t, "static", b.tree, "")

	servers, logins := []*server{peer}, ""
	for i, bin := range b.binaries {
		mirror, token := b.startWithLogin(t, c, bin, b.stockOf(i), peer.plain)
		mirror.header = "Authorization: Bearer " + token
		peer.header = mirror.header // nginx ignores it
		servers = append(servers, mirror)
		logins += fmt.Sprintf("machine %s login ci password %s\n", strings.TrimPrefix(mirror.url, "https://"), token)
	}

	t.Run("rates", func(t *testing.T) { b.ratesOverTLS(t, servers) })
	t.Run("go", func(t *testing.T) { b.downloadOverTLS(t, c, tempFile(t, logins), servers) })
}

// startWithLogin starts a company's mirror on a copy of a data directory, and returns a token for it.
func (b *bench) startWithLogin(t *testing.T, c company, bin, stocked, upstream string) (_ *server, token string) {
	data := filepath.Join(c.dir, filepath.Base(stocked))
	report(t, os.CopyFS(data, os.DirFS(stocked)))
	addr, err := harness.FreeAddress()
	report(t, err)

	p, err := harness.Launch(bin, c.dir, data+".log", addr, append(os.Environ(), harness.NoInternet),
		append(mirrorArgs(data, upstream), c.flags()...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, p.Stop(30*time.Second)) })
	c.waitReady(t, p)
	return &server{url: p.URL, pids: []int{p.Cmd.Process.Pid}}, c.setUp(t, bin, data)
}

func (b *bench) ratesOverTLS(t *testing.T, servers []*server) {
	mods, err := b.paths("", ".mod")
	report(t, err)
	zip, _, err := b.nearest(40e3)
	report(t, err)

	for _, kind := range []struct {
		name  string
		paths []string
		aim   float64
	}{{".mod", mods, 0.8}, {"zip of 40 KB", []string{zip}, 0.9}} {
		load := func(s *server) round { return b.h2load(t, s, kind.paths) }
		inTurns(1, servers, load) // fills the caches
		rounds := inTurns(b.rounds, servers, load)

		what := "HTTP/2 with a token, " + kind.name
		b.addRounds(what+", requests/s", rounds, func(r round) float64 { return r.perSecond }, ratioAtLeast(kind.aim))
		b.addRounds(what+", server CPU µs/request", rounds, func(r round) float64 { return r.cpu }, harness.Aim{})
	}
}

// downloadOverTLS measures the go command of a runner with 8 processors.
func (b *bench) downloadOverTLS(t *testing.T, c company, netrc string, servers []*server) {
	rounds := inTurns(b.rounds, servers, func(s *server) round {
		took, err := b.goDownload(s.url, "NETRC="+netrc, "SSL_CERT_FILE="+filepath.Join(c.dir, "ca.pem"),
			"GOMAXPROCS=8", "GONOSUMDB=*") // like a job with a go.sum, it makes no lookups
		if err != nil {
			t.Fatal(err)
		}
		return round{took: took}
	})
	b.addRounds("go mod download all, stored, HTTP/2, s", rounds, func(r round) float64 { return r.took.Seconds() }, ratioAtMost(1.05))
}

var h2loadResult = regexp.MustCompile(`(\d+) succeeded, 0 failed, 0 errored, 0 timeout\nstatus codes: \d+ 2xx, 0 3xx, 0 4xx, 0 5xx`)

// h2load requests the paths from s as fast as possible, for one round.
func (b *bench) h2load(t *testing.T, s *server, paths []string) round {
	t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, b.seconds+30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "h2load", "-t2", "-c32", "-D", fmt.Sprint(int(b.seconds.Seconds())), "-H", s.header, "-i", "-")
	cmd.Stdin = strings.NewReader(s.url + strings.Join(paths, "\n"+s.url) + "\n")
	before := cpuOf(t, s.pids)
	out, err := cmd.CombinedOutput()
	m := h2loadResult.FindSubmatch(out)
	if err != nil || m == nil {
		t.Fatalf("h2load: %v\n%s", err, out)
	}
	requests, err := strconv.ParseFloat(string(m[1]), 64)
	report(t, err)
	return round{perSecond: requests / b.seconds.Seconds(), cpu: float64((cpuOf(t, s.pids) - before).Microseconds()) / requests}
}

// cpuOf returns the processor time that the processes have used so far.
func cpuOf(t *testing.T, pids []int) time.Duration {
	t.Helper()
	used, err := harness.CPUOf(pids)
	if err != nil {
		t.Fatal(err)
	}
	return used
}

// discard requests a URL with a token, and reads the answer, which must be 200.
func discard(ctx context.Context, client *http.Client, url, token string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.SetBasicAuth("ci", token)
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if !isOK(resp.StatusCode) {
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
		return fmt.Errorf("%s: %s: %s", url, resp.Status, reason)
	}
	// Each read sends window updates to the server. The go command reads 32 KiB at a time, and
	// io.Discard would read 8.
	buffer := readBuffers.Get().(*[32 << 10]byte)
	defer readBuffers.Put(buffer)
	_, err = io.CopyBuffer(struct{ io.Writer }{io.Discard}, resp.Body, buffer[:])
	return err
}

var readBuffers = sync.Pool{New: func() any { return new([32 << 10]byte) }}
