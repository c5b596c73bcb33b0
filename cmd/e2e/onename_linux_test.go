//go:build long

package e2e

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// One host name has the addresses of all nodes. A node dies while a go command downloads through
// it. The command continues with the next address, for artifacts and for lookups in the checksum
// database.
func TestOneNameForAllNodes(t *testing.T) {
	t.Parallel()
	hosts := harness.Named(filepath.Join(t.TempDir(), "hosts"))
	if err := os.WriteFile(string(hosts), []byte("127.0.0.1 goproxy.test\n127.0.0.2 goproxy.test\n127.0.0.3 goproxy.test\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := hosts.Command(t.Context(), "true").CombinedOutput(); err != nil {
		t.Skipf("NOT RUN: only root may give a process an /etc/hosts of its own: %v %s", err, out)
	}
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	_, port, err := net.SplitHostPort(s.Nodes[0].Listen)
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range s.Nodes {
		n.Listen = fmt.Sprintf("127.0.0.%d:%s", i+1, port)
		n.Extra = []string{"--no-look-ahead"} // so that each upstream request comes from a client
	}
	first := s.Nodes[0]
	shared := first.Listen
	if first.Listen, err = harness.FreeAddress(); err != nil {
		t.Fatal(err)
	}
	refuse := forward(t, shared, first.Listen)
	s.StartNodes()
	s.WaitVoters(3)
	s.Add("example.com/top@v1.0.0\n-- go.mod --\nmodule example.com/top\n\ngo 1.21\n\nrequire example.com/deep v1.0.0\n-- a.go --\npackage top\n")
	deep := s.Add("example.com/deep@v1.0.0\n-- go.mod --\nmodule example.com/deep\n\ngo 1.21\n-- a.go --\npackage deep\n")
	s.Upstream.Stall(deep, artifact.Mod, -1)
	const gomod = "module app\n\ngo 1.21\n\nrequire example.com/top v1.0.0\n"
	name := "http://goproxy.test:" + port
	done := make(chan error, 1)
	go func() {
		// The second GOPROXY entry retries the request that is running when the node dies. The go
		// command treats it as another mirror.
		done <- s.DownloadAt(hosts, filepath.Join(s.Dir, "during"), name+"|"+name+"/", gomod, "")
	}()
	s.WaitFor("request for the second go.mod, after the lookup of the first", func() bool { n, _ := countAsked(s.Upstream, "deep/@v/v1.0.0.mod"); return n > 0 },
		func() string { _, paths := countAsked(s.Upstream, ""); return strings.Join(paths, "\n") })
	refuse()
	first.Kill()
	s.Upstream.Release()
	if err := <-done; err != nil {
		t.Errorf("while a node dies: %v", err)
	}
	if err := s.DownloadAt(hosts, filepath.Join(s.Dir, "after"), name, gomod, ""); err != nil {
		t.Errorf("while a node is down: %v", err)
	}
}

// forward passes the connections to one address on to another, until the returned function is called.
//
// The kernel closes the sockets of a killed process one by one. A client that reconnects at once can
// reach the listener before it is closed, and lose that connection too. With forward, the test decides
// the order: first new connections are refused, then the open ones break.
func forward(t *testing.T, from, to string) (refuse func()) {
	ln, err := net.Listen("tcp", from)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				if node, err := net.Dial("tcp", to); err == nil {
					go func() { _, _ = io.Copy(node, client); _ = node.Close() }()
					_, _ = io.Copy(client, node)
				}
			}()
		}
	}()
	return func() {
		_ = ln.Close()
		poll.WaitFor(t, "a closed port", func() bool { return !harness.Listens(ln.Addr().(*net.TCPAddr).Port) })
	}
}
