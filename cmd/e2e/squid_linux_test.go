//go:build slow

package e2e

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/upstream/git/gittest"
)

// squidConfig has a login. It inspects TLS if the options of its port say so, and blocks all hosts
// while the file "block" exists. Its hosts file is the only place with the names of the test.
const squidConfig = `http_port ADDRESS OPTIONS
hosts_file DIR/hosts
dns_nameservers 127.0.0.1
auth_param basic program /bin/sh DIR/login.sh
external_acl_type switch ttl=0 negative_ttl=0 cache=0 ipv4 %DST /bin/sh DIR/block.sh
acl known proxy_auth REQUIRED
acl blocked external switch
acl ours dstdomain -n .example.test
http_access deny !ours
http_access deny !known
http_access deny blocked
http_access allow all
ssl_bump bump all
tls_outgoing_options cafile=DIR/ca.pem
sslproxy_session_cache_size 0
cache deny all
access_log none
cache_log /dev/null
pid_filename none
pinger_enable off
visible_hostname gate
shutdown_lifetime 0 seconds
`

// squidSite has an upstream, a git host and a bucket that only squid can reach.
type squidSite struct {
	*harness.Site
	dir, proxy string
	env        []string
}

func newSquidSite(t *testing.T, portOptions string) *squidSite {
	s := &squidSite{Site: harness.NewSite(t)}
	dir, errDir := os.MkdirTemp("", "squid") // squid gives up root, and cannot enter a test's directory
	address, errAddress := harness.FreeAddress()
	s.check(cmp.Or(errDir, errAddress))
	t.Cleanup(func() { os.RemoveAll(dir) })
	s.dir, s.proxy = dir, address

	s.serveHosts()
	s.write("hosts", "127.0.0.1 up.example.test git.example.test s3.example.test\n")
	s.write("login.sh", `while read user word; do case $word in p@ss*) echo OK;; *) echo ERR;; esac; done`)
	s.write("block.sh", `while read host; do if [ -e `+dir+`/block ]; then echo OK; else echo ERR; fi; done`)
	config := strings.Replace(squidConfig, "OPTIONS", portOptions, 1)
	s.write("squid.conf", strings.NewReplacer("ADDRESS", address, "DIR", dir).Replace(config))
	s.check(exec.Command("chmod", "-R", "a+rX", dir).Run())

	squid := exec.CommandContext(t.Context(), "/usr/sbin/squid", "-N", "-d0", "-n", filepath.Base(dir), "-f", dir+"/squid.conf")
	squid.Stderr, squid.WaitDelay = t.Output(), 10*time.Second
	squid.Cancel = func() error { return squid.Process.Signal(os.Interrupt) }
	s.check(squid.Start())
	t.Cleanup(func() { _ = squid.Wait() }) // it was interrupted

	poll.WaitFor(t, "squid listens", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return s
}

// serveHosts starts the three hosts on one port, and writes the mirror's settings.
func (s *squidSite) serveHosts() {
	s.Add("example.net/greet@v1.0.0\n-- go.mod --\nmodule example.net/greet\n")
	git := gittest.New(s.T)
	files := map[string]string{"go.mod": "module git.example.test/team/lib\n"}
	git.Create("team/lib", gittest.Commit{Tags: []string{"v1.0.0"}, Files: files})
	git.Mux.Handle("up.example.test/", s.Upstream)

	bucketEnv := buckettest.Serve(s.T, &buckettest.Memory{})
	i := slices.IndexFunc(bucketEnv, func(v string) bool { return strings.HasPrefix(v, "AWS_ENDPOINT_URL") })
	_, endpoint, _ := strings.Cut(bucketEnv[i], "=")
	bucket, err := url.Parse(endpoint)
	s.check(err)
	git.Mux.Handle("s3.example.test/", httputil.NewSingleHostReverseProxy(bucket))

	authority := harness.NewAuthority(s.T, s.dir)
	server := httptest.NewUnstartedServer(git.Mux)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{authority.Server("hosts", "*.example.test")}}
	server.StartTLS()
	s.T.Cleanup(server.Close)

	s.write("token", gittest.Password)
	s.write("mirror.yaml", fmt.Sprintf(`upstream: https://up.example.test:%d
sumdb: %s https://up.example.test:%[1]d/sumdb/%[3]s
data-dir: %s
private:
  - {match: git.example.test/team/*, git: "https://git.example.test:%[1]d/{path}", token-file: %[5]s/token, read: anyone}
bucket: s3://memory/test
bucket-endpoint: https://s3.example.test:%[1]d
`, server.Listener.Addr().(*net.TCPAddr).Port, s.DB.Key(), harness.DatabaseName, s.Data, s.dir))

	s.env = slices.Concat(s.Env(), bucketEnv, authority.Env(),
		[]string{"MODMIRROR_CONFIG=" + s.dir + "/mirror.yaml", "HTTPS_PROXY=http://mirror:p%40ss%23@" + s.proxy})
}

func (s *squidSite) check(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

func (s *squidSite) write(name, text string) {
	s.check(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

// output returns all that a command prints, whatever its exit code.
func (s *squidSite) output(command string, env ...string) string {
	cmd := exec.CommandContext(s.T.Context(), s.Bin, strings.Fields(command)...)
	cmd.Env = slices.Concat(s.env, env)
	out, _ := cmd.CombinedOutput()
	return string(out)
}

// wantDoctor checks that each host has a line with a status and a text.
func (s *squidSite) wantDoctor(status, text string, env ...string) {
	s.T.Helper()
	out := s.output("doctor --module example.net/greet --timeout 1m", env...)
	for _, check := range []string{"upstream", "sumdb", "private", "bucket"} {
		hasFailed := strings.Contains(out, "FAIL  "+check)
		if !harness.HasLine(out, fmt.Sprintf("%-5s %s", status, check), text) || hasFailed != (status == "FAIL") {
			s.T.Errorf("doctor does not say %s with %q for %s:\n%s", status, text, check, out)
		}
	}
}

// With squid as the only way out, all traffic works, and no refusal by squid is blamed on a host.
func TestBehindSquid(t *testing.T) {
	t.Parallel()
	for name, options := range map[string]string{
		"tunnel":     "",
		"inspection": "ssl-bump generate-host-certificates=off tls-cert=DIR/hosts.pem tls-key=DIR/hosts.key",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSquidSite(t, options)
			const private, blocked = "/git.example.test/team/lib/@v/", "the HTTP proxy returns 403"

			s.wantDoctor("ok", "")
			s.wantDoctor("FAIL", "the HTTP proxy returns 407", "HTTPS_PROXY=http://mirror:wrong@"+s.proxy)

			s.write("block", "")
			s.wantDoctor("FAIL", blocked)
			if out := s.output("private check git.example.test/team/lib"); !strings.Contains(out, blocked) {
				t.Errorf("private check:\n%s", out)
			}

			p, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "log"), s.env, nil)
			s.check(err)
			t.Cleanup(p.Kill)
			s.WantResponse(p, private+"list", http.StatusServiceUnavailable, blocked)

			isBlocked := func() bool { return harness.HasLine(s.output("status"), "PROBLEM", "private modules", blocked) }
			poll.WaitFor(t, "status blames the proxy", isBlocked)
			if out := s.output("status"); strings.Contains(out, "renew") {
				t.Errorf("status blames the credential:\n%s", out)
			}

			s.check(os.Remove(filepath.Join(s.dir, "block")))
			if !poll.WaitUntil(time.Minute, func() bool { return !isBlocked() }) {
				t.Error("the problem outlasts the block")
			}
			s.WaitStatus(p, private+"v1.0.0.zip", http.StatusOK)
			s.WaitStatus(p, "/example.net/greet/@v/v1.0.0.zip", http.StatusOK)
		})
	}
}
