//go:build long

package e2e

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
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// supervisor plays the file descriptor store of systemd. make systemd has a test with the real one.
type supervisor struct {
	*harness.Site
	notify string

	mu     sync.Mutex
	stored *os.File // guarded by mu
}

func newSupervisor(t *testing.T) *supervisor {
	s := &supervisor{Site: harness.NewSite(t), notify: fmt.Sprintf("@modmirror-%d-%s", os.Getpid(), t.Name())}
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: s.notify})
	if err != nil {
		t.Fatal(err)
	}

	var g sync.WaitGroup
	g.Go(func() { s.receive(conn) })
	t.Cleanup(func() { conn.Close(); g.Wait(); s.store(nil) })
	return s
}

func (s *supervisor) receive(conn *net.UnixConn) {
	text, control := make([]byte, 4096), make([]byte, 64)
	for {
		n, controlLen, _, _, err := conn.ReadMsgUnix(text, control)
		if err != nil {
			return
		}

		switch message := string(text[:n]); {
		case strings.HasPrefix(message, "FDSTORE=1\n"):
			messages, _ := syscall.ParseSocketControlMessage(control[:controlLen])
			fds, _ := syscall.ParseUnixRights(&messages[0])
			s.store(os.NewFile(uintptr(fds[0]), strings.TrimPrefix(message, "FDSTORE=1\nFDNAME=")))
		case strings.HasPrefix(message, "FDSTOREREMOVE=1\n"):
			s.store(nil)
		}
	}
}

func (s *supervisor) store(f *os.File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored.Close()
	s.stored = f
}

// start starts a node with the stored socket, and does not wait for it.
func (s *supervisor) start(args ...string) *harness.Process {
	s.mu.Lock()
	defer s.mu.Unlock()

	cmd := exec.Command("sh", slices.Concat([]string{"-c", `LISTEN_PID=$$ exec "$0" "$@"`, s.Bin, "serve"},
		[]string{"--peer-listen", "127.0.0.1:0", "--log-level", "warn"}, s.Flags(), args)...)
	cmd.Env, cmd.Stderr = append(s.Env(), "NOTIFY_SOCKET="+s.notify), s.T.Output()
	if s.stored != nil {
		cmd.Env, cmd.ExtraFiles = append(cmd.Env, "LISTEN_FDS=1", "LISTEN_FDNAMES="+s.stored.Name()), []*os.File{s.stored}
	}
	return startCommand(s.T, cmd, "")
}

func tlsTrusting(ca *harness.Authority) *tls.Config {
	roots := x509.NewCertPool()
	roots.AddCert(ca.Cert)
	return &tls.Config{RootCAs: roots}
}

// getAll returns an error unless the answer is a complete 200.
func getAll(ctx context.Context, client *http.Client, url string) error {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return err
}

// No request fails during a restart: not on a new connection, a kept one or HTTP/2, and not while a
// long download delays the restart.
func TestRestartFailsNoRequest(t *testing.T) {
	t.Parallel()
	s, addr := newSupervisor(t), freeAddress(t)
	ca := harness.NewAuthority(t, s.Dir)
	ca.Issue("node", time.Now().Add(time.Hour))
	flags := []string{"--listen", addr, "--listen-cert", filepath.Join(s.Dir, "node.pem"), "--listen-key", filepath.Join(s.Dir, "node.key")}

	add := func(name string) module.Version {
		return s.Add("example.com/" + name + "@v1.0.0\n-- go.mod --\nmodule example.com/" + name + "\n")
	}
	zip := func(m module.Version) string { return "https://" + addr + harness.ArtifactPath(m, artifact.Zip) }

	var clients []*http.Client
	for _, transport := range []*http.Transport{{DisableKeepAlives: true}, {}, {ForceAttemptHTTP2: true}} {
		transport.TLSClientConfig, transport.TLSHandshakeTimeout = tlsTrusting(ca), 10*time.Second // as in the go command
		clients = append(clients, &http.Client{Transport: transport})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	old := s.start(flags...)
	poll.WaitFor(t, "a ready node", func() bool { return getAll(ctx, clients[0], "https://"+addr+"/readyz") == nil })

	var g sync.WaitGroup
	var answers [3]atomic.Int64
	var done atomic.Bool
	defer func() { done.Store(true); s.Upstream.Release(); g.Wait() }()
	for i, client := range clients {
		g.Go(func() {
			for ; !done.Load(); answers[i].Add(1) {
				if err := getAll(ctx, client, zip(add(fmt.Sprintf("m%d-%d", i, answers[i].Load())))); err != nil {
					t.Errorf("client %d: %v", i, err)
					return
				}
			}
		})
	}
	allGoOn := func(when string) {
		for i := range answers {
			want := answers[i].Load() + 5
			poll.WaitFor(t, "answers "+when, func() bool { return answers[i].Load() >= want || t.Failed() })
		}
	}

	slow := add("slow")
	s.Upstream.Stall(slow, artifact.Zip, 1)
	g.Go(func() {
		if err := getAll(ctx, clients[2], zip(slow)); err != nil {
			t.Errorf("the long download: %v", err)
		}
	})
	poll.WaitFor(t, "the request for the zip", func() bool { return s.UpstreamRequests("/slow/@v/v1.0.0.zip") > 0 })
	if err := old.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	poll.WaitFor(t, "a node that drains", func() bool { return getAll(ctx, clients[0], "https://"+addr+"/readyz") != nil })
	allGoOn("while the node drains")

	s.Upstream.Release()
	if <-old.Exited; old.Err != nil {
		t.Fatal(old.Err)
	}
	s.start(flags...)
	allGoOn("of the next process")
}

func isOpen(addr string) bool {
	conn, err := net.Dial("tcp", addr)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// A node that others have joined closes its port, so that its clients go to them.
func TestMemberKeepsNoPort(t *testing.T) {
	t.Parallel()
	s, addr, peers := newSupervisor(t), freeAddress(t), freeAddress(t)
	token := filepath.Join(s.Dir, "token")
	if err := os.WriteFile(token, []byte(s.MustRun("cluster", "token", "--new")), 0o600); err != nil {
		t.Fatal(err)
	}

	first := s.start("--listen", addr, "--peer-listen", peers, "--cluster-token-file", token, "--node-id", "first")
	s.Start("--join", peers, "--cluster-token-file", token, "--node-id", "second", "--data-dir", "second")
	s.MustStop(first)
	poll.WaitFor(t, "a closed port", func() bool { return !isOpen(addr) })
}

// The stored port is closed if the node listens elsewhere, or cannot start.
func TestStoredPortIsGivenUp(t *testing.T) {
	t.Parallel()
	s, first, second := newSupervisor(t), freeAddress(t), freeAddress(t)

	for _, addr := range []string{first, second} {
		p := s.start("--listen", addr)
		p.URL = "http://" + addr
		if err := p.WaitReady(30 * time.Second); err != nil {
			t.Fatal(err)
		}
		s.MustStop(p)
		if !isOpen(addr) || isOpen(first) != (addr == first) {
			t.Fatalf("after a node on %s, that port is not the only open one", addr)
		}
	}

	s.start("--listen", second, "--config", filepath.Join(s.Dir, "missing.yaml"))
	poll.WaitFor(t, "a closed port", func() bool { return !isOpen(second) })
}
