//go:build bench && linux

package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/remote/edge"
)

const (
	idleEdges  = 200
	edgeTokens = 20
	edgeRound  = 12 * time.Second // two polls of each edge
)

// idleEdges measures the processor time of a centre whose edges have nothing to do. The edges are
// their real links in this process, each with its own TLS connection.
func (b *bench) idleEdges(t *testing.T) {
	site := harness.NewSite(t)
	site.Bin = b.bin
	harness.NewAuthority(t, site.Dir).Issue("centre", time.Now().Add(time.Hour))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(harness.ReadFile(t, filepath.Join(site.Dir, "ca.pem"))))
	addr, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	p, err := harness.Launch(site.Bin, site.Dir, filepath.Join(site.Dir, "centre.log"), addr, site.Env(),
		append(site.Flags(), "--listen-cert", "centre.pem", "--listen-key", "centre.key", "--log-level", "warn"))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	transport := func() *http.Transport {
		return &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}
	}
	p.URL, p.Client = "https://"+addr, &http.Client{Transport: transport()}
	if err := p.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
	var tokens []string
	for i := range edgeTokens {
		tokens = append(tokens, strings.TrimSpace(site.MustRun("token", "add", fmt.Sprint("site", i), "--edge", "--data-dir", site.Data)))
	}
	percent := func() (all harness.Samples) {
		for range b.rounds {
			before, err1 := harness.CPUOf([]int{p.Cmd.Process.Pid})
			b.idle(edgeRound)
			after, err2 := harness.CPUOf([]int{p.Cmd.Process.Pid})
			report(t, errors.Join(err1, err2))
			all = append(all, 100*float64(after-before)/float64(edgeRound))
		}
		return all
	}
	without := percent()

	ctx, stop := context.WithCancel(b.ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var edges []*edge.Client
	for i := range idleEdges {
		c, err := edge.New(edge.Config{URL: p.URL, Token: func() string { return tokens[i%edgeTokens] }, Dir: t.TempDir(),
			Transport: transport(), Adopt: func(context.Context, []byte, []byte, note.Verifier) error { return nil }})
		if err != nil {
			t.Fatal(err)
		}
		edges = append(edges, c)
		running.Go(func() { c.Run(ctx) })
		b.idle(edgeRound / 2 / idleEdges) // polls in step would share the centre's wake-ups
	}
	allCurrent := func() bool {
		return !slices.ContainsFunc(edges, func(c *edge.Client) bool { return !c.Status().Current })
	}
	poll.WaitFor(t, "all edges", allCurrent)
	with := percent()
	poll.WaitFor(t, "all edges, after the measurement", allCurrent)
	b.add(harness.Row{What: fmt.Sprintf("centre with %d idle edges, %% of a processor (peer: without)", idleEdges),
		Peer: without, Mirror: with, Aim: harness.LessThan(5)})
}
