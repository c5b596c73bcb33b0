//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

func TestClusterSharesListingsOfAMonorepo(t *testing.T) {
	const modules, repo = 24, "git.example.test/oss/app"
	release := gittest.Commit{Files: map[string]string{}}
	for i := range modules {
		release.Files[fmt.Sprintf("m%d/go.mod", i)] = fmt.Sprintf("module %s/m%d\n", repo, i)
		release.Tags = append(release.Tags, fmt.Sprintf("m%d/v1.0.0", i))
	}
	h := gittest.New(t)
	h.Create("oss/app", release)
	traffic := h.Watch("oss/app", 500*time.Millisecond)

	c := harness.NewCompany(t, 3)
	entry := "{match: git.example.test/*/*, git: 'https://git.example.test/{path}', read: anyone}"
	c.Source = []string{"--upstream", c.Upstream.URL(), "--sumdb", c.DB.Key(), "--retry-for=35s", c.PrivateFlag(entry)}
	for _, n := range c.Nodes {
		n.Env = append(n.Env, h.Env()...)
	}
	c.StartNodes()
	c.WaitStatus(c.Nodes[0].Process, zipAt(c.AddPrivate("open/first")), http.StatusOK)

	// A go command on four cores, behind a load balancer.
	var build errgroup.Group
	build.SetLimit(4)
	begin := time.Now()
	for i := range modules {
		build.Go(func() error {
			n := c.Nodes[i%len(c.Nodes)]
			_, err := harness.BodyOf(n.HTTP(), fmt.Sprintf("%s/%s/m%d/@v/v1.0.0.mod", n.URL, repo, i))
			return err
		})
	}
	if err := build.Wait(); err != nil {
		t.Fatal(err)
	}

	// Refs expire after 5 s. On a busy machine, a request of the first wave can arrive after the first
	// listing has begun, and one pause can look like the end of the build. Each costs a listing.
	took := time.Since(begin)
	got, limit := int(traffic.Listings.Load()), 3+int(took/(5*time.Second))
	t.Logf("%d listings in %v", got, took)
	if got == 0 || got > limit {
		t.Errorf("%d listings, want 1 to %d", got, limit)
	}
}
