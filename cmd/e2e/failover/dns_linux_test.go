//go:build wan

package failover

import (
	"context"
	"net"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/task"
	"modmirror/replicate/replicatetest/wannet"
)

// domain follows the name of each host in DNS.
const domain = ".site.test"

// nameserver resolves the site's hosts for one node. It listens on that node's loopback interface,
// so the failure of a link does not affect it.
type nameserver struct {
	hosts map[string]*wannet.Host
	delay atomic.Int64 // of each response, in nanoseconds
}

func (s *site) startNameservers() {
	resolvConf := s.Write("resolv.conf", "nameserver 127.0.0.1\noptions timeout:30\n")
	s.dns = map[*harness.Node]*nameserver{}

	for _, n := range append([]*harness.Node{s.single}, s.Nodes...) {
		conn, err := s.hosts[n.Name].ListenPacket("udp", "127.0.0.1:53")
		s.check(err)
		server := &nameserver{hosts: s.hosts}
		s.dns[n], n.At = server, resolvingHost{s.hosts[n.Name], resolvConf}

		var serving sync.WaitGroup
		serving.Go(func() { server.serve(s.T.Context(), conn) })
		s.T.Cleanup(func() {
			s.check(conn.Close())
			serving.Wait()
		})
	}
}

// serve responds to queries until conn is closed.
func (d *nameserver) serve(ctx context.Context, conn net.PacketConn) {
	var pending sync.WaitGroup
	defer pending.Wait()

	for {
		query := make([]byte, 1500)
		size, client, err := conn.ReadFrom(query)
		if err != nil {
			return
		}

		pending.Go(func() {
			response, err := d.respond(query[:size])
			if err == nil && task.Sleep(ctx, time.Duration(d.delay.Load())) {
				_, _ = conn.WriteTo(response, client) // the client may have given up
			}
		})
	}
}

func (d *nameserver) respond(query []byte) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil {
		return nil, err
	}

	m.Response, m.RecursionAvailable = true, true
	for _, q := range m.Questions {
		h := d.hosts[strings.TrimSuffix(q.Name.String(), domain+".")]
		switch {
		case h == nil:
			m.RCode = dnsmessage.RCodeNameError
		case q.Type == dnsmessage.TypeA:
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: h.Addr().As4()},
			})
		}
	}
	return m.Pack()
}

// resolvingHost is a host with its own /etc/resolv.conf.
type resolvingHost struct {
	*wannet.Host
	resolvConf string
}

// Command mounts the file for this command only: "ip netns exec" gives it a mount namespace.
func (h resolvingHost) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	script := `mount --bind "$0" /etc/resolv.conf && exec "$@"`
	return h.Host.Command(ctx, "sh", append([]string{"-c", script, h.resolvConf, name}, args...)...)
}
