//go:build wan

package wan

import (
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/replicatetest/wannet"
)

// A mirror at another site follows the cluster, through a bad link to a single node. It is killed
// at twenty random moments while the cluster fetches more versions. In the end it has all of them,
// with the same bytes.
func TestWANFollowerIsKilled(t *testing.T) {
	s := newWANRun(t, 65)
	s.begin()
	h := s.addHost("copy", "site")
	for _, zone := range append(s.zones, beyond) {
		s.net.Both("site", zone, wannet.Policy{Block: true})
	}
	source := s.inZone("z1")[1]
	s.net.Both("copy", source.Name, wannet.Policy{Delay: 40 * time.Millisecond, Jitter: 10 * time.Millisecond, Loss: 0.01, Rate: 50e6, Queue: 1 << 20})
	r := rand.New(rand.NewPCG(65, 0))
	addr := h.Addr().String() + ":3000"
	args := []string{"--data-dir", filepath.Join(s.Dir, "copy"), "--drain-delay", "0s", "--sumdb", s.DB.Key(), "--follow", source.URL}
	start := func() *harness.Process {
		p, err := harness.LaunchAt(h, s.Bin, s.Dir, filepath.Join(s.Dir, "copy.log"), addr, s.Env(), args)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		return p
	}
	for i := range 20 {
		p := start()
		if i%2 == 0 {
			s.mustPublish(time.Minute, s.Nodes[i%len(s.Nodes)], s.new(300<<10))
		}
		select {
		case <-time.After(200*time.Millisecond + time.Duration(r.Int64N(int64(1500*time.Millisecond)))):
		case <-p.Exited:
			t.Fatalf("it ends: %v\n%s", p.Err, harness.Tail(p.Output(), 3000))
		}
		p.Kill()
	}
	copied := &harness.Node{Name: "copy", Process: start()}
	if err := copied.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
	paths := s.paths()
	var lacks []string
	s.WaitWithin(2*time.Minute, "whole copy", func() bool {
		lacks = slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
			a, err := getVia(t.Context(), copied.HTTP(), copied.URL+"/cached-only"+path)
			return err == nil && a.Code == http.StatusOK
		})
		return len(lacks) == 0
	}, func() string { return lacks[0] + "\n" + harness.Tail(copied.Output(), 3000) })
	s.net.Both("copy", source.Name, wannet.Policy{Block: true})
	s.reads([]*harness.Node{copied}, paths)
	t.Logf("killed 20 times, and has all %d artifacts", len(paths))
	if err := copied.Stop(time.Minute); err != nil {
		t.Error(err)
	}
	s.kept()
	s.stopAndFsck(t)
}
