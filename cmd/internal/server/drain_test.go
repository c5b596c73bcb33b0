package server

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
)

// onEachRole runs test with the leader, and with a follower, of a cluster that has private modules,
// uploads and a private checksum database.
func onEachRole(t *testing.T, test func(p *simPassing, l *simLife)) {
	for i, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			simulate(t, seedWithOwnSumDB, func(s *sim) {
				s.loss = config.LossPassThrough
				s.source.steady = true // other bytes for a published zip would be served uncommitted
				p := newSimPassing(s, 3)
				defer p.end()

				for _, n := range p.nodes {
					n.private = privateOf(fmt.Sprintf("[{match: %s, upstream: 'http://%s'}, %s]",
						simSecret, simUpstream, simUploadEntry))
					n.start()
				}
				p.steps(func() { p.awaitWhole(simSettle) }, p.rules.ensureReader, p.storeOne, func() {
					p.sleep(5 * time.Second) // until all nodes have each other's status
					test(p, p.nodes[(p.lead().node.number+i)%3].serving())
				})
			})
		})
	}
}

// requestEachKind sends requests for new public and private versions at once, and an upload.
func (p *simPassing) requestEachKind(l *simLife, check func(path string, a answer)) {
	paths := []string{zipPath(p.stored), "/index"}
	for _, prefix := range []string{"example.com", simSecret} {
		for i, format := range []string{
			"/%s/@v/list", "/%s/@latest", "/%s/@v/v1.0.0.info", "/%s/@v/v1.0.0.mod", "/%s/@v/v1.0.0.zip",
			"/%s/@v/main.info", "/uncompressed/%s/@v/v1.0.0.zip",
		} {
			path := fmt.Sprintf("%s/kind%d", prefix, i)
			p.publish(p.rng, path, "v1.0.0")
			p.source.up.Alias(path, "main", "v1.0.0")
			paths = append(paths, fmt.Sprintf(format, path))
		}
	}
	paths = append(paths, p.pathsOf(p.newVersion())...)

	var clients sync.WaitGroup
	for _, path := range paths {
		clients.Go(func() {
			a, _ := l.ask(path)
			check(path, a)
		})
	}
	check("/upload", l.put("/upload", *p.rules.reader.Load(), bytes.NewReader(uploadedZip(sdkAt("v1.0.0"), "a"))))
	clients.Wait()
}

// slowRequests is a server whose accepted requests begin their work only during the shutdown.
type slowRequests func()

func (finish slowRequests) Shutdown(context.Context) error {
	time.Sleep(time.Second)
	finish()
	return nil
}

func (slowRequests) Close() error { return nil }

func TestDrainingNodeFinishesEachKindOfRequest(t *testing.T) {
	onEachRole(t, func(p *simPassing, l *simLife) {
		accepted := slowRequests(func() {
			p.requestEachKind(l, func(path string, a answer) {
				if a.status >= http.StatusMultipleChoices || a.aborted {
					p.check.violated("%s = %d %s, want success", path, a.status, a.reason())
				}
			})
		})

		if err := drain(l.ctx, l.n.config, l.n, accepted, nil, l.n.log); err != nil {
			p.check.violated("drain() = %v, want nil", err)
		}
	})
}

// With 503, a load balancer tries another node.
func TestRemovedNodeReportsNoVerificationFailure(t *testing.T) {
	onEachRole(t, func(p *simPassing, l *simLife) {
		// The slow disk keeps the requests in flight while the node is removed.
		l.node.disk.setSlow(2 * time.Second)
		var operator sync.WaitGroup
		defer operator.Wait()
		operator.Go(func() {
			l.n.membership.TransferLeadership(l.ctx) // a leader cannot remove itself
			p.insist("removes the node", func() bool {
				lead := p.lead()
				return lead != nil && lead.n.replica.Membership.Remove(l.ctx, l.n.replica.ID()) == nil
			})
		})

		p.requestEachKind(l, func(path string, a answer) {
			if a.status >= http.StatusMultipleChoices && a.status != http.StatusServiceUnavailable {
				p.check.violated("%s = %d %s, want success or 503", path, a.status, a.reason())
			}
		})

		metrics, _ := l.ask("/metrics")
		for line := range strings.Lines(string(metrics.body)) {
			if strings.HasPrefix(line, "modmirror_mirror_verification_failures_total") && !strings.HasSuffix(line, " 0\n") {
				p.check.violated("got the metric %q, want 0", line)
			}
		}
	})
}

func TestIdleConnectionOutlastsCloudBalancers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const addr = "10.0.0.1:3000"
		host, log := newSimNet(1).host("10.0.0.1", "a"), slog.New(slog.DiscardHandler)
		ln, err := host.Listen(addr)
		if err != nil {
			t.Fatal(err)
		}

		srv := newServer(newNode(config.Node{}, log), new(listener.Socket), nil, log).New()
		go srv.Serve(ln)
		defer srv.Close()

		conn, err := host.Dial(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		for _, idle := range []time.Duration{0, 600 * time.Second, 4000 * time.Second} {
			time.Sleep(idle)
			io.WriteString(conn, "HEAD /healthz HTTP/1.1\r\nHost: mirror\r\n\r\n")
			if _, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil {
				t.Fatalf("after %v: got %v, want a response", idle, err)
			}
		}
	})
}
