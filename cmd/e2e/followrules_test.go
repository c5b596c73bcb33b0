//go:build long

package e2e

import (
	"net/http"
	"path/filepath"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/feed"
)

// A follower gets the versions that the rules of either mirror allow again.
func TestFollowerGetsVersionsAllowedAgain(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	denied, waived, unwanted, removed := s.AddPublic("denied"), s.AddPublic("waived"), s.AddPublic("unwanted"), s.AddPublic("removed")
	source := s.Start(noPrefetch)
	for _, m := range []module.Version{denied, waived, unwanted, removed} {
		for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} { // fetch all now, so that no feed entry moves later
			s.WantStatus(source, harness.ArtifactPath(m, kind), http.StatusOK)
		}
	}
	apply := func(dir, policy string) {
		s.MustRun("policy", "apply", s.Write("policy.yaml", policy), "--data-dir", dir)
	}
	apply(s.Data, "rules: [{deny: example.com}]")
	c := newCopy(s.Site, source.URL)
	p, dir := c.start(), filepath.Join(c.dir, "data")
	c.waitFollowStatus(p, "the end of the feed", func(st feed.Status) bool { return st.Behind == 0 })
	apply(dir, "rules: [{deny: example.com/unwanted}]")
	s.MustRun("remove", removed.String(), "--reason", "licence", "--data-dir", dir)
	s.WantStatus(p, storedPath(denied, artifact.Zip), http.StatusNotFound)

	apply(s.Data, "rules: [{deny: example.com/waived}]")
	s.WaitStatus(p, storedPath(denied, artifact.Zip), http.StatusOK)
	if resp, _, err := harness.CompanyGet(t.Context(), source, "/index"); err != nil || resp.Header.Get(feed.HeaderPolicy) != "2" {
		t.Errorf("/index does not name policy 2: %v, %v", resp, err)
	}
	c.waitFollowStatus(p, "the end of the recheck", func(st feed.Status) bool { return st.Behind == 0 })
	s.MustRun("remove", removed.String(), "--undo", "--reason", "licence", "--data-dir", dir)
	apply(dir, "rules: []")
	s.WaitStatus(p, storedPath(unwanted, artifact.Zip), http.StatusOK)
	s.WaitStatus(p, storedPath(removed, artifact.Zip), http.StatusOK)

	s.MustStop(p)
	apply(s.Data, "rules: [{deny: example.com/waived}]\nwaivers: [{module: example.com/waived, owner: me, reason: reviewed, until: 2199-01-01}]")
	if out, err := c.runOnce(); err != nil {
		t.Fatalf("follow --once: %v\n%s", err, out)
	}
	s.MustStop(source)
	s.WantStatus(c.start(), storedPath(waived, artifact.Zip), http.StatusOK)
}
