//go:build long

package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/feed"
)

// A follower does not copy a zip again that it has dropped, and keeps a zip that its source has removed.
func TestFollowerWithDrops(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	kept, dropped := addRoomVersion(s, "v1.0.0"), addRoomVersion(s, "v1.1.0")
	source := s.Start(noPrefetch)
	s.WantStatus(source, harness.ArtifactPath(kept, artifact.Zip), 200)
	s.WantStatus(source, harness.ArtifactPath(dropped, artifact.Zip), 200)
	c := newCopy(s, source.URL)
	if out, err := c.runOnce(); err != nil {
		t.Fatalf("follow --once: %v\n%s", err, out)
	}
	s.MustRun("remove", kept.String(), "--reason", "licence", "--data-dir", s.Data)
	p := c.start("--max-size", "1B", "--keep-recent", "1s")
	c.waitFollowStatus(p, "drop", func(feed.Status) bool { // a request for the zip would keep it
		return !strings.Contains(s.WantStatus(p, "/cached-only/"+kept.Path+"/@v/list", 200), dropped.Version)
	})
	s.MustStop(p)

	// The feed names the version again, with its zip.
	s.WantStatus(source, harness.ArtifactPath(dropped, artifact.Info), 200)
	if out, err := c.runOnce("--max-size", "1B"); err != nil {
		t.Fatalf("follow --once: %v\n%s", err, out)
	}
	p = c.start("--max-size", "1B")
	s.WantStatus(p, storedPath(kept, artifact.Zip), 200)
	s.WantStatus(p, storedPath(dropped, artifact.Info), 200)
	s.WantStatus(p, storedPath(dropped, artifact.Zip), 404)
	s.WantStatus(p, harness.ArtifactPath(dropped, artifact.Zip), 200)
}

// The source lists a version and then refuses it. The version leaves the retry list when the
// follower's operator removes it too.
func TestFollowerForgetsRemovedVersion(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	bad := addRoomVersion(s, "v1.0.0")
	source := s.Start(noPrefetch)
	s.WantStatus(source, harness.ArtifactPath(bad, artifact.Zip), 200)
	target, err := url.Parse(source.URL)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(target))
	mux.HandleFunc(harness.ArtifactPath(bad, artifact.Zip), func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "removed", http.StatusForbidden) })
	front := httptest.NewServer(mux)
	t.Cleanup(front.Close)
	c := newCopy(s, front.URL)
	p := c.start()
	c.waitFollowStatus(p, "retry", func(st feed.Status) bool { return len(st.Retries) == 1 })
	s.MustRun("remove", bad.String(), "--reason", "malware", "--data-dir", filepath.Join(c.dir, "data"))
	c.waitFollowStatus(p, "empty retry list", func(st feed.Status) bool { return len(st.Retries) == 0 })
}
