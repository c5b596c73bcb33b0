//go:build slow

package e2e

import (
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"modmirror/cmd/e2e/harness"
)

// atOnce runs subtests that mostly wait, all at the same time.
func atOnce(t *testing.T, tests map[string]func(*testing.T)) {
	var g sync.WaitGroup
	for name, test := range tests {
		g.Go(func() { t.Run(name, test) })
	}
	g.Wait()
}

// startBalancer runs [harness.BalancerCommand] on loopback, and returns its URL.
func startBalancer(t *testing.T, program string, nodes []string, ca *harness.Authority, edits ...string) string {
	t.Helper()
	return startLoggingBalancer(t, nil, program, nodes, ca, edits...)
}

// startLoggingBalancer is like startBalancer, and writes the log of requests to w.
func startLoggingBalancer(t *testing.T, w io.Writer, program string, nodes []string, ca *harness.Authority,
	edits ...string) string {
	t.Helper()
	addr := freeAddress(t)
	path, args := harness.BalancerCommand(t, program, addr, nodes, ca, edits...)
	cmd := exec.Command(path, args...)
	state := t.TempDir() // Caddy would otherwise write to the user's home
	cmd.Env = append(cmd.Environ(), "XDG_CONFIG_HOME="+state, "XDG_DATA_HOME="+state)
	cmd.Stdout, cmd.Stderr = w, t.Output()
	p := startCommand(t, cmd, "http://"+addr)
	if err := p.WaitReady(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	return p.URL
}

// clientAt returns a client with an address of its own, because a balancer may choose the node by it.
func clientAt(i int) *http.Client {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 2, byte(1+i))}}
	return &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext}}
}

// statusAndBody returns the status and body of a GET, or its error.
func statusAndBody(ctx context.Context, client *http.Client, url string) string {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	resp, err := client.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %s", resp.StatusCode, body)
}

// cable forwards connections to a node.
type cable struct {
	ln *net.TCPListener

	mu    sync.Mutex
	conns []*net.TCPConn // guarded by mu
}

func newCable(t *testing.T, to string) *cable {
	var config net.ListenConfig
	config.SetMultipathTCP(false) // such a socket takes no filter
	plain, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln := plain.(*net.TCPListener)
	t.Cleanup(func() { ln.Close() })

	c := &cable{ln: ln}
	go func() {
		for conn, err := ln.AcceptTCP(); err == nil; conn, err = ln.AcceptTCP() {
			c.mu.Lock()
			c.conns = append(c.conns, conn)
			c.mu.Unlock()
			go carry(conn, to)
		}
	}()
	return c
}

// carry ends when either side closes, at the latest when the node is killed.
func carry(conn net.Conn, to string) {
	defer conn.Close()
	node, err := net.Dial("tcp", to)
	if err != nil {
		return
	}

	go func() { _, _ = io.Copy(node, conn); node.Close() }()
	_, _ = io.Copy(conn, node)
}

// pull makes the kernel drop every packet for the cable, as if its machine had lost power.
func (c *cable) pull(t *testing.T) { c.filter(t, 0) }

// plugIn undoes pull.
func (c *cable) plugIn(t *testing.T) { c.filter(t, math.MaxUint32) }

// filter makes the kernel keep at most the given number of bytes of each packet.
func (c *cable) filter(t *testing.T, keep uint32) {
	program := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: keep}}
	attach := func(conn syscall.Conn) {
		raw, _ := conn.SyscallConn()
		_ = raw.Control(func(fd uintptr) { // it fails for a closed connection
			if err := unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program); err != nil {
				t.Error(err)
			}
		})
	}

	attach(c.ln)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		attach(conn)
	}
}
