package doctor

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/replicate/peer"
	"modmirror/sumdb"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func serve(t *testing.T, h http.HandlerFunc) string {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

// answer gives the same response to all requests. header alternates names and values.
func answer(status int, body string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for h := range slices.Chunk(header, 2) {
			w.Header().Set(h[0], h[1])
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

func database(t *testing.T) sumdb.Spec {
	secret, key, err := note.GenerateKey(rand.Reader, "sum.example.com")
	if err != nil {
		t.Fatal(err)
	}
	head := must(note.Sign(&note.Note{Text: string(tlog.FormatTree(tlog.Tree{N: 7}))}, must(note.NewSigner(secret))))
	return sumdb.Spec{Name: "sum.example.com", Key: key, URL: serve(t, answer(200, string(head)))}
}

// healthy returns a stopped node that passes all checks.
func healthy(t *testing.T) Config {
	node := config.Node{DataDir: filepath.Join(t.TempDir(), "data"), Listen: "127.0.0.1:0"}
	node.Cluster.PeerListen = "127.0.0.1:0"
	return Config{Upstream: serve(t, answer(200, "v1.0.0\n")), Module: "example.com/m", Databases: []sumdb.Spec{database(t)},
		Node: node, Timeout: time.Minute}
}

func file(t *testing.T, content []byte) string {
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

type change func(*testing.T, *Config)

func withUpstream(h http.HandlerFunc) change {
	return func(t *testing.T, c *Config) { c.Upstream = strings.Replace(serve(t, h), "//", "//user:s3cret@", 1) }
}

func withDate(offset time.Duration, age string) change {
	return withUpstream(func(w http.ResponseWriter, r *http.Request) {
		answer(200, "v1.0.0", "Date", time.Now().Add(offset).UTC().Format(http.TimeFormat), "Age", age)(w, r)
	})
}

func withTLS(trusted bool, host string) change {
	return func(t *testing.T, c *Config) {
		s := httptest.NewTLSServer(answer(200, "v1.0.0"))
		t.Cleanup(s.Close)
		c.Upstream = strings.Replace(s.URL, "127.0.0.1", host, 1)
		if trusted {
			c.Network.Transport = s.Client().Transport
		}
	}
}

// withCertificate sets a certificate that is valid between two days, counted from now.
func withCertificate(from, until int) change {
	return func(t *testing.T, c *Config) {
		key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		cert := &x509.Certificate{NotBefore: time.Now().AddDate(0, 0, from), NotAfter: time.Now().AddDate(0, 0, until)}
		c.Node.ListenCert = file(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key))}))
		c.Node.ListenKey = file(t, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}))
	}
}

func withPrivate(entries string) change {
	return func(t *testing.T, c *Config) {
		var doc yaml.Node
		if err := errors.Join(yaml.Unmarshal([]byte(entries), &doc), c.Node.Private.SetNode(doc.Content[0])); err != nil {
			t.Fatal(err)
		}
	}
}

// want runs the checks. One finding must match pattern, and none may fail unless that one does.
func want(t *testing.T, c Config, pattern string) {
	t.Helper()
	report, all := Run(t.Context(), c), ""
	for _, f := range report {
		all += fmt.Sprintf("%s %s: %s -> %s\n", f.Status, f.Check, f.Detail, f.Advice)
		if (f.Status == Warn || f.Status == Fail) != (f.Advice != "") {
			t.Errorf("%+v: want advice for problems, and only for them", f)
		}
	}
	if !regexp.MustCompile("(?m)^"+pattern).MatchString(all) || report.Count(Fail) > 0 && !strings.HasPrefix(pattern, "fail") {
		t.Errorf("want %s, got\n%s", pattern, all)
	}
	if strings.Contains(all, "s3cret") || strings.Contains(all, "\x1b") {
		t.Errorf("the report has a password or an escape sequence: %q", all)
	}
}

func TestFindings(t *testing.T) {
	for _, tt := range []struct {
		name, want string
		change     change
	}{
		{"list", "ok upstream", withUpstream(answer(200, "v1.0.0\n"))},
		{"wrong password", "fail upstream: .*401.*credentials", withUpstream(answer(401, "no\x1b[2J"))},
		{"outage", "fail upstream: .*503.*later", withUpstream(answer(503, ""))},
		{"wrong path", "warn upstream: .*--module", withUpstream(answer(404, ""))},
		{"login page", "fail upstream: .*login page", withUpstream(answer(200, "<html>sign in</html>"))},
		{"another service", "fail upstream: .*no version list", withUpstream(answer(200, "pong"))},
		{"hanging upstream", "fail upstream: .*firewall", func(t *testing.T, c *Config) {
			c.Upstream, c.Timeout = serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }), 100*time.Millisecond
			c.Node.DataDir = os.DevNull // a late disk check must not write while the test cleans up
		}},
		{"no feed", "fail upstream: .*--follow", func(t *testing.T, c *Config) { c.Node.Follow.URL = serve(t, answer(404, "")) }},
		{"known host", "ok dns: localhost", func(_ *testing.T, c *Config) { c.Upstream = strings.Replace(c.Upstream, "127.0.0.1", "localhost", 1) }},
		{"unknown host", "fail dns: .*resolv.conf", func(_ *testing.T, c *Config) {
			c.Network.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
				return nil, &net.DNSError{Err: "no such host", IsNotFound: true}
			}}
		}},
		{"trusted CA", "ok tls: .*trusted", withTLS(true, "127.0.0.1")},
		{"unknown CA", "fail tls: .*(SSL_CERT_FILE|keychain)", withTLS(false, "127.0.0.1")},
		{"certificate of another host", "fail tls: .*host name", withTLS(true, "localhost")},
		{"expired", "fail tls: .*expired", withCertificate(-90, -1)},
		{"expiring", "warn tls: .*expires", withCertificate(-90, 3)},
		{"expiring in two weeks", "warn tls: .*expires", withCertificate(-80, 13)},
		{"before its renewal", "ok tls: .*valid until", withCertificate(-26, 6)},
		{"short-lived", "ok tls: .*valid until", withCertificate(-1, 3)},
		{"not valid yet", "fail tls: .*clock", withCertificate(1, 90)},
		{"wrong key", "fail sumdb: invalid tree head", func(t *testing.T, c *Config) { c.Databases[0].Key = database(t).Key }},
		{"clock ahead", "warn clock: .* ahead", withDate(-time.Hour, "")},
		{"clock behind", "warn clock: .* behind", withDate(time.Hour, "")},
		{"cache keeps Date", "ok clock", withDate(-time.Hour, "3600")},
		{"cache renews Date", "ok clock", withDate(0, "3600")},
		{"file as data directory", "fail disk: cannot write", func(t *testing.T, c *Config) { c.Node.DataDir = file(t, nil) }},
		{"low disk", "warn disk: .*--low-disk", func(_ *testing.T, c *Config) { _ = c.Node.LowDisk.Set("100%") }},
		{"port in use", "fail node: .*--listen", func(_ *testing.T, c *Config) { c.Node.Listen = strings.TrimPrefix(c.Upstream, "http://") }},
		{"not ready", "fail node: .*draining", func(t *testing.T, c *Config) { c.Running = &runfile.Node{Server: serve(t, answer(503, "draining"))} }},
		{"bad cluster token", "fail peers: .*malformed", func(t *testing.T, c *Config) { c.Node.Cluster.TokenFile = file(t, []byte("s3cret")) }},
		{"client port in --join", "fail peers: .*internal port", func(t *testing.T, c *Config) {
			c.Node.Cluster.TokenFile, c.Node.Cluster.Join = file(t, []byte(peer.NewToken().String())), []string{strings.TrimPrefix(c.Upstream, "http://")}
		}},
		{"git", "ok git", withPrivate("[{match: git.example.com, git: '" + serve(t, answer(404, "")) + "/{path}'}]")},
		{"dead git host", "fail private: .*unreachable", withPrivate("[{match: git.example.com, git: 'https://127.0.0.1:1/{path}'}]")},
		{"missing git directory", "fail private: .*unreachable", withPrivate("[{match: git.example.com, git: 'file://" + t.TempDir() + "/absent/{path}'}]")},
		{"address without a source", "fail private: .*IP address.*`git`", withPrivate("[{match: 127.0.0.1/acme}]")},
		{"address with a source", "ok private", withPrivate("[{match: 127.0.0.1/acme, git: '" + serve(t, answer(404, "")) + "/{path}'}]")},
		{"missing credential", "fail private: .*absent", withPrivate("[{match: git.example.com, token-file: absent}]")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := healthy(t)
			tt.change(t, &c)
			want(t, c, tt.want)
		})
	}
}

func TestWithoutGit(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	c := healthy(t)
	want(t, c, "skip git")
	c.Direct = true
	want(t, c, "fail git: .*install")
	c.Direct = false
	withPrivate("[{match: git.example.com}]")(t, &c)
	want(t, c, "fail git: .*install")
}

func TestLeavesNothing(t *testing.T) {
	c := healthy(t)
	dir := filepath.Dir(c.Node.DataDir)
	t.Setenv("TMPDIR", dir)
	want(t, c, "ok sumdb: .* 7 records")
	if left := must(os.ReadDir(dir)); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestNoForbiddenRequests(t *testing.T) {
	c := healthy(t)
	c.Upstream = serve(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("request for %s", r.URL) })
	withPrivate("[example.com]")(t, &c)
	want(t, c, "warn upstream: .*not a public module")
	c.Upstream, c.Databases[0].URL = "", c.Upstream
	want(t, c, "skip sumdb: the node has no upstream access")
}
