//go:build bench && linux

package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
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
	"modmirror/replicate/replicatetest/faultproxy"
)

// companyPolicy has each kind of rule that costs time, and refuses nothing that the benchmark asks for.
const companyPolicy = `rules:
  - {deny: example.com/malware, reason: malicious}
  - {deny: golang.org/x/mod, versions: v0.0.1, reason: a known flaw}
  - {hold: "*", for: 1h}
`

// company is how companies run a mirror: with TLS, a token on each request, a policy and the ledger.
type company struct {
	dir   string // has ca.pem, server.pem and server.key
	roots *x509.CertPool
}

func (b *bench) newCompany(t *testing.T) company {
	t.Helper()
	c := company{dir: filepath.Join(b.work, filepath.Base(t.Name())+"-tls"), roots: x509.NewCertPool()}
	report(t, os.Mkdir(c.dir, 0o755))
	authority := harness.NewAuthority(t, c.dir)
	authority.Issue("server", time.Now().Add(time.Hour))
	c.roots.AddCert(authority.Cert)
	report(t, os.WriteFile(filepath.Join(c.dir, "policy.yaml"), []byte(companyPolicy), 0o600))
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
	c := b.newCompany(t)
	peer := c.startNginx(t, "static", b.tree, "")
	data := filepath.Join(c.dir, "data")
	report(t, os.CopyFS(data, os.DirFS(b.stocked)))
	addr, err := harness.FreeAddress()
	report(t, err)
	p, err := harness.Launch(b.bin, c.dir, filepath.Join(c.dir, "log"), addr, os.Environ(), append(mirrorArgs(data, peer.plain), c.flags()...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, p.Stop(30*time.Second)) })
	c.waitReady(t, p)
	token := c.setUp(t, b.bin, data)
	mirror := &server{url: p.URL, pids: []int{p.Cmd.Process.Pid}, header: "Authorization: Bearer " + token}
	peer.header = mirror.header
	t.Run("rates", func(t *testing.T) { b.ratesOverTLS(t, peer, mirror) })
	t.Run("go", func(t *testing.T) { b.downloadOverTLS(t, c, token, peer, mirror) })
}

func (b *bench) ratesOverTLS(t *testing.T, peer, mirror *server) {
	mods, err := b.paths("", ".mod")
	report(t, err)
	small, _, err := b.nearest(50e3)
	report(t, err)
	large, _, err := b.nearest(6e6)
	report(t, err)
	for _, protocol := range []struct {
		name  string
		flags []string
	}{
		{"HTTP/2", []string{"-c32"}},
		{"HTTP/2 with 4 streams", []string{"-c8", "-m4"}},
		{"HTTP/1.1 with TLS", []string{"-c32", "--h1"}},
	} {
		for _, kind := range []struct {
			name  string
			paths []string
			aim   float64
		}{{".mod", mods, 0.8}, {"zip of 50 KB", []string{small}, 0.9}, {"zip of 6 MB", []string{large}, 0.9}} {
			var rounds [2][]round
			for i := range 2 * (b.rounds + 1) {
				r := b.h2load(t, []*server{peer, mirror}[i%2], kind.paths, protocol.flags)
				if i >= 2 { // the first round fills the caches
					rounds[i%2] = append(rounds[i%2], r)
				}
			}
			what := protocol.name + ", " + kind.name
			rate, cpu := func(l round) float64 { return l.perSecond }, func(l round) float64 { return l.cpu }
			b.add(harness.Row{What: what + ", requests/s", Peer: pick(rounds[0], rate), Mirror: pick(rounds[1], rate), Aim: ratioAtLeast(kind.aim)})
			b.add(harness.Row{What: what + ", server CPU µs/request", Peer: pick(rounds[0], cpu), Mirror: pick(rounds[1], cpu)})
		}
	}
}

// downloadOverTLS measures the go command of a runner with 8 processors, near and far away. It also
// shows which protocol is faster for that command.
func (b *bench) downloadOverTLS(t *testing.T, c company, token string, peer, mirror *server) {
	netrc := filepath.Join(c.dir, "netrc")
	network := faultproxy.New(func(net.Conn) string { return "client" })
	defer network.Close()
	for _, roundTrip := range []time.Duration{0, 50 * time.Millisecond} {
		addresses := []string{strings.TrimPrefix(peer.url, "https://"), strings.TrimPrefix(mirror.url, "https://")}
		var logins string
		for i, target := range addresses {
			if roundTrip > 0 {
				var err error
				addresses[i], err = network.Listen(target, target)
				report(t, err)
				network.Set("client", target, faultproxy.Link{Latency: roundTrip / 2})
				network.Set(target, "client", faultproxy.Link{Latency: roundTrip / 2})
			}
			logins += fmt.Sprintf("machine %s login ci password %s\n", addresses[i], token)
		}
		report(t, os.WriteFile(netrc, []byte(logins), 0o600))
		var took [3]harness.Samples
		for range b.coldRounds() {
			for i, way := range []struct{ address, debug string }{{addresses[0], ""}, {addresses[1], ""}, {addresses[1], "http2client=0"}} {
				d, err := b.goDownload("https://"+way.address, "NETRC="+netrc, "SSL_CERT_FILE="+filepath.Join(c.dir, "ca.pem"),
					"GOMAXPROCS=8", "GODEBUG="+way.debug, "GONOSUMDB=*") // like a job with a go.sum, it makes no lookups
				if err != nil {
					t.Fatal(err)
				}
				took[i] = append(took[i], d.Seconds())
			}
		}
		b.add(harness.Row{What: fmt.Sprintf("go mod download all, warm, HTTP/2, + %v, s", roundTrip), Peer: took[0], Mirror: took[1], Aim: ratioAtMost(1.05)})
		b.add(harness.Row{What: fmt.Sprintf("the same, + %v, s (peer: modmirror with HTTP/1.1)", roundTrip), Peer: took[2], Mirror: took[1], Aim: ratioAtMost(1.05)})
	}
}

var h2loadResult = regexp.MustCompile(`(\d+) succeeded, 0 failed, 0 errored, 0 timeout\nstatus codes: \d+ 2xx, 0 3xx, 0 4xx, 0 5xx`)

// h2load requests the paths from s as fast as possible, for one round.
func (b *bench) h2load(t *testing.T, s *server, paths, flags []string) round {
	t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, b.seconds+30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "h2load", append([]string{"-t2", "-D", fmt.Sprint(int(b.seconds.Seconds())), "-H", s.header, "-i", "-"}, flags...)...)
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
