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
	s.Want(source, harness.ArtifactPath(kept, artifact.Zip), 200)
	s.Want(source, harness.ArtifactPath(dropped, artifact.Zip), 200)
	c := newCopy(s, source.URL)
	if out, err := c.once(); err != nil {
		t.Fatalf("follow --once: %v\n%s", err, out)
	}
	s.Does("remove", kept.String(), "--reason", "licence", "--data-dir", s.Data)
	p := c.ready("--max-size", "1B", "--keep-recent", "1s")
	c.until(p, "drop", func(feed.Status) bool { // a request for the zip would keep it
		return !strings.Contains(s.Want(p, "/index", 200), dropped.Version)
	})
	s.End(p)

	s.Want(source, harness.ArtifactPath(dropped, artifact.Mod), 200) // the feed names the version again, with its zip
	if out, err := c.once("--max-size", "1B"); err != nil {
		t.Fatalf("follow --once: %v\n%s", err, out)
	}
	p = c.ready("--max-size", "1B")
	s.Want(p, storedPath(kept, artifact.Zip), 200)
	s.Want(p, storedPath(dropped, artifact.Mod), 200)
	s.Want(p, storedPath(dropped, artifact.Zip), 404)
	s.Want(p, harness.ArtifactPath(dropped, artifact.Zip), 200)
}

// The source lists a version and then refuses it. The version leaves the retry list when the
// follower's operator removes it too.
func TestFollowerForgetsRemovedVersion(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	bad := addRoomVersion(s, "v1.0.0")
	source := s.Start(noPrefetch)
	s.Want(source, harness.ArtifactPath(bad, artifact.Zip), 200)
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
	p := c.ready()
	c.until(p, "retry", func(st feed.Status) bool { return len(st.Retries) == 1 })
	s.Does("remove", bad.String(), "--reason", "malware", "--data-dir", filepath.Join(c.dir, "data"))
	c.until(p, "empty retry list", func(st feed.Status) bool { return len(st.Retries) == 0 })
}
