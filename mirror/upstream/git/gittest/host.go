// Package gittest is a git host for tests. It serves smart HTTP over TLS, and ssh, on loopback
// addresses only.
package gittest

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Host serves the repositories below Dir under all names *.example.test. The repository of
// git.example.test/team/app is Dir/team/app. Each path below a repository has a go-import page.
type Host struct {
	Dir    string
	Addr   string // the address of the TLS server
	Proxy  string // the URL of a proxy that connects to Addr, whichever host it is asked for
	CAFile string // the file with the server's certificate

	// Mux routes the HTTPS requests. Tests may register more handlers, for example for
	// "vanity.example.test/".
	Mux *http.ServeMux
	LFS *LFS

	Connections atomic.Int32 // counts the connections that the TLS and ssh servers have accepted

	t      testing.TB
	roots  *x509.CertPool
	server *httptest.Server
	stops  []func()
}

// Password is the password for paths below /team/, with any user name. Other paths are public.
const Password = "s3cret"

// NoFsync is the environment variable that makes git skip its fsyncs.
const NoFsync = "GIT_TEST_FSYNC=0"

// New starts a Host, which is stopped when the test finishes.
func New(t testing.TB) *Host {
	t.Helper()
	h := &Host{
		Dir:    t.TempDir(),
		CAFile: filepath.Join(t.TempDir(), "ca.pem"),
		Mux:    http.NewServeMux(),
		LFS:    newLFS(),
		t:      t,
		roots:  x509.NewCertPool(),
	}

	program, err := exec.LookPath("git")
	if err != nil {
		t.Fatal("git is not installed; on Debian: apt-get install git")
	}
	h.Mux.Handle("/", h.handler(&cgi.Handler{Path: program, Args: []string{"http-backend"}, Stderr: io.Discard,
		Env: append(h.env(), "GIT_PROJECT_ROOT="+h.Dir, "GIT_HTTP_EXPORT_ALL=1")}))

	h.Mux.HandleFunc(LFSStorage+"/lfs/", h.LFS.serveSigned)

	server := httptest.NewUnstartedServer(h.Mux)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{h.certificate()}}
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			h.Connections.Add(1)
		}
	}
	server.StartTLS()
	h.server, h.Addr = server, server.Listener.Addr().String()

	proxy := httptest.NewServer(http.HandlerFunc(h.tunnel))
	h.Proxy = proxy.URL

	h.stops = []func(){proxy.Close, server.CloseClientConnections, server.Close}
	t.Cleanup(h.Stop)
	return h
}

// CloseConnections closes the open HTTPS connections.
func (h *Host) CloseConnections() { h.server.CloseClientConnections() }

// Stop shuts down all of the host's servers.
func (h *Host) Stop() {
	for _, stop := range h.stops {
		stop()
	}
	h.stops = nil
}

// Env returns environment variables that direct all HTTPS requests from git and Go programs to this
// host.
func (h *Host) Env() []string {
	// Point git to this certificate directory, so that each process does not parse the system's
	// certificates too.
	caDir := filepath.Dir(h.CAFile)
	return []string{"PATH=" + os.Getenv("PATH"), "HTTPS_PROXY=" + h.Proxy, "NO_PROXY=", NoFsync,
		"SSL_CERT_FILE=" + h.CAFile, "GIT_SSL_CAINFO=" + h.CAFile, "SSL_CERT_DIR=" + caDir, "GIT_SSL_CAPATH=" + caDir}
}

// Transport returns a transport that sends all requests to the host.
func (h *Host) Transport() http.RoundTripper {
	return &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: h.roots},
		Proxy: func(*http.Request) (*url.URL, error) { return url.Parse(h.Proxy) }}
}

func (h *Host) handler(backend http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); strings.HasPrefix(r.URL.Path, "/team/") && password != Password {
			w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
			http.Error(w, "log in", http.StatusUnauthorized)
			return
		}

		if strings.HasSuffix(r.URL.Path, ".git/info/lfs/objects/batch") {
			h.LFS.serveBatch(w, r)
			return
		}
		if r.URL.RawQuery != "go-get=1" {
			backend.ServeHTTP(w, r)
			return
		}

		for root := r.URL.Path; root != ""; root = root[:strings.LastIndex(root, "/")] {
			if _, err := os.Stat(filepath.Join(h.Dir, root, "HEAD")); err == nil {
				fmt.Fprintf(w, `<meta name="go-import" content="%s git https://%[1]s">`, r.Host+root)
				return
			}
		}
		http.NotFound(w, r)
	}
}

func (h *Host) tunnel(w http.ResponseWriter, _ *http.Request) {
	server, err := net.Dial("tcp", h.Addr)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer server.Close()

	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()

	fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(server, client)
		server.Close()
	}()
	_, _ = io.Copy(client, server)
}

func (h *Host) certificate() tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	h.check(err)

	c := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		DNSNames:              []string{"*.example.test"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(24 * time.Hour),
	}
	c.Subject.CommonName = "gittest"
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	h.check(err)

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	h.check(os.WriteFile(h.CAFile, text, 0o600))
	h.roots.AppendCertsFromPEM(text)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func (h *Host) check(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// env is the environment of the host's own git processes.
func (h *Host) env() []string {
	return []string{"PATH=" + os.Getenv("PATH"), "HOME=" + h.Dir, "GIT_CONFIG_NOSYSTEM=1", NoFsync}
}

// Git runs git in a repository and returns its output. stdin may be nil.
func (h *Host) Git(repo string, stdin io.Reader, args ...string) string {
	h.t.Helper()
	cmd := exec.CommandContext(h.t.Context(), "git", args...)
	cmd.Dir = filepath.Join(h.Dir, repo)
	cmd.Env = h.env()
	cmd.Stdin = stdin

	out, err := cmd.CombinedOutput()
	if err != nil {
		h.t.Fatalf("git %q: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// Commit describes a commit for Create.
type Commit struct {
	Files map[string]string // the files that the commit adds or changes
	Tags  []string
}

// Create makes a repository with these commits on the branch main.
func (h *Host) Create(repo string, commits ...Commit) {
	h.t.Helper()
	h.Git("", nil, "init", "--quiet", "--bare", "--template=", "--initial-branch=main", repo)

	var stream bytes.Buffer
	for i, c := range commits {
		fmt.Fprintf(&stream, "commit refs/heads/main\ncommitter a <a@example.com> %d +0000\ndata 0\n", 1_700_000_000+i)
		for name, text := range c.Files {
			fmt.Fprintf(&stream, "M 644 inline %s\ndata %d\n%s\n", name, len(text), text)
		}
	}
	h.Git(repo, &stream, "fast-import", "--quiet")

	// Write all tags into one file, because git would write a file for each.
	tags := []byte("# pack-refs with: peeled fully-peeled \n")
	for i, hash := range strings.Fields(h.Git(repo, nil, "rev-list", "--reverse", "main")) {
		for _, tag := range commits[i].Tags {
			tags = fmt.Appendf(tags, "%s refs/tags/%s\n", hash, tag)
		}
	}
	h.check(os.WriteFile(filepath.Join(h.Dir, repo, "packed-refs"), tags, 0o600))
}
