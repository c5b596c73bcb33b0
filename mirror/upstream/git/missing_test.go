//go:build long

package git

import (
	"os"
	"testing"

	"modmirror/mirror/upstream/git/gittest"
)

// A bare repository has a file "config". The search for deeper repositories must pass over it.
func TestPackageNamedLikeFileOfGit(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("app", signed("app", "config/", "app/config"), signed("app", "branches/", "app/branches"))
	if err := os.MkdirAll(h.Dir+"/app/branches", 0o700); err != nil {
		t.Fatal(err)
	}
	server := h.ServeSSH()
	for url, ssh := range map[string]SSH{"file://" + h.Dir: {}, server.URL: {server.Key, server.KnownHosts}} {
		s := entry(t, h, "git.example.test", url+"/{path}", ssh)
		wantFrom(t, s, "app/config", "app")
		wantFrom(t, s, "app/config/sub", "")
		wantFrom(t, s, "app/branches", "app")
	}
}
