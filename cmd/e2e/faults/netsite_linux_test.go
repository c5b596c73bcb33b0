//go:build faults

package faults

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest/faultproxy"
)

// netSite is a cluster on a network with injectable faults.
type netSite struct {
	*faultSite
	net *faultproxy.Net
}

func newNetSite(t *testing.T, size int, seed uint64) *netSite {
	t.Helper()
	s := &netSite{faultSite: newFaultSite(t, size, seed)}
	nodes := s.Nodes // which do not change
	s.net = faultproxy.New(func(c net.Conn) string {
		var pids []int
		for _, n := range nodes {
			pids = append(pids, int(n.PID.Load()))
		}
		pid, err := faultproxy.Whose(c, pids)
		for _, n := range nodes {
			if err == nil && pid > 0 && int(n.PID.Load()) == pid {
				return n.Name
			}
		}
		return "" // the node has died in the meantime
	})
	t.Cleanup(s.net.Close)
	for _, n := range s.Nodes {
		var err error
		if n.Via, err = s.net.Listen(n.Name, n.Peer); err != nil {
			t.Fatal(err)
		}
		n.Extra = append(n.Extra, "--advertise", n.Via, "--voters", fmt.Sprint(size), "--log-level", "debug")
	}
	return s
}

func namesOf(nodes []*harness.Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names
}

// repack makes the upstream send other zip bytes for a version, with the same files and the same
// h1.
func (s *netSite) repack(m module.Version) {
	s.T.Helper()
	old := s.Upstream.Artifact(m, artifact.Zip)
	z, err := zip.NewReader(bytes.NewReader(old), int64(len(old)))
	if err != nil {
		s.T.Fatal(err)
	}
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, f := range z.File {
		out, err := w.CreateHeader(&zip.FileHeader{Name: f.Name, Method: zip.Store})
		if err != nil {
			s.T.Fatal(err)
		}
		in, err := f.Open()
		if err != nil {
			s.T.Fatal(err)
		}
		if _, err := io.Copy(out, in); err != nil {
			s.T.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		s.T.Fatal(err)
	}
	s.Upstream.AddZip(m, b.Bytes(), s.Upstream.Artifact(m, artifact.Mod), s.Upstream.Artifact(m, artifact.Info))
	s.Add(harness.ArtifactPath(m, artifact.Zip), b.Bytes())
}

// buildRun is a series of go commands with empty caches, which runs until it is stopped.
type buildRun struct {
	stop context.CancelFunc
	wg   sync.WaitGroup
	done atomic.Int64
	errs chan error
}

// build starts go commands that download and verify the versions from next through proxy.
func (s *netSite) build(proxy string, next func(i int) module.Version) *buildRun {
	ctx, cancel := context.WithCancel(s.T.Context())
	b := &buildRun{stop: cancel, errs: make(chan error, 1)}
	b.wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			m := next(i)
			if _, err := s.Download(proxy, requires(m)); err != nil {
				b.errs <- fmt.Errorf("build %d of %s through %s: %w", i, m, proxy, err)
				return
			}
			b.done.Add(1)
		}
	})
	return b
}

func requires(ms ...module.Version) string {
	var text strings.Builder
	text.WriteString("module app\n\ngo 1.21\n")
	for _, m := range ms {
		fmt.Fprintf(&text, "\nrequire %s %s\n", m.Path, m.Version)
	}
	return text.String()
}

// waitBuilds waits until the given number of further builds have succeeded.
func (s *netSite) waitBuilds(b *buildRun, more int64, what string) {
	s.T.Helper()
	until := b.done.Load() + more
	s.WaitFor(what, func() bool { return b.done.Load() >= until || len(b.errs) > 0 }, func() string { return fmt.Sprint(b.done.Load()) })
	s.noError(b)
}

func (s *netSite) noError(b *buildRun) {
	s.T.Helper()
	select {
	case err := <-b.errs:
		s.T.Fatal(err)
	default:
	}
}

// end waits for the build under way, which must succeed too.
func (s *netSite) end(b *buildRun) {
	s.T.Helper()
	b.stop()
	b.wg.Wait()
	s.noError(b)
}

// terms returns the Raft term of each node.
func (s *netSite) terms() map[string]uint64 {
	s.T.Helper()
	out := make(map[string]uint64)
	for _, n := range s.Alive() {
		st, err := s.status(n)
		if err != nil {
			s.T.Fatalf("%s: %v", n.Name, err)
		}
		out[n.Name] = st.Node.Term
	}
	return out
}

// calm checks that the terms have risen by at most few. A node that cannot win an election must
// not start one (Raft §9.6, pre-vote), so it does not disturb the cluster when it returns.
func (s *netSite) calm(before map[string]uint64, few uint64) {
	s.T.Helper()
	now := s.terms()
	first, last := uint64(0), uint64(0)
	for _, t := range before {
		first = max(first, t)
	}
	for _, t := range now {
		last = max(last, t)
	}
	s.T.Logf("terms before %v, after %v; %d times a node became leader", before, now, s.elections())
	if last > first+few {
		s.T.Errorf("the term went from %d to %d: %v, %v", first, last, before, now)
	}
}

// elections returns how often a node became the leader.
func (s *netSite) elections() (n int) {
	for _, node := range s.Nodes {
		n += strings.Count(node.Output(), "raft: entering leader state")
	}
	return n
}

// highest returns the newest term.
func highest(terms map[string]uint64) (t uint64) {
	for v := range maps.Values(terms) {
		t = max(t, v)
	}
	return t
}
