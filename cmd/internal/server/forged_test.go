package server

import (
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// A member commits the zip of one version under the name of another. The forged version is refused
// with a reason, also after a restart, and fsck finds it. The real version is still served.
func TestForgedPublication(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	for _, name := range []string{"before", "kept", "later"} { // fsck goes by their names
		s.Add("example.com/" + name + "@v1.0.0\n-- go.mod --\nmodule example.com/" + name + "\n")
	}
	p := s.Start()
	s.WantStatus(p, "/example.com/kept/@v/v1.0.0.zip", 200)
	s.WantStatus(p, "/example.com/before/@v/v1.0.0.mod", 200)
	s.WantStatus(p, "/example.com/later/@v/v1.0.0.mod", 200)
	if err := p.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	s.WantCleanFsck()
	c := config.Node{DataDir: s.Data, Offline: true, SumDB: []string{s.DB.Key()}, ListTTL: time.Minute, NotFoundTTL: time.Second}
	n, err := Open(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	manifest := func(path string) artifact.Manifest {
		man, err := n.replica.Catalog.Manifest(t.Context(), module.Version{Path: path, Version: "v1.0.0"})
		if err != nil {
			t.Fatal(err)
		}
		return man
	}
	poll.WaitFor(t, "a leader", func() bool { return n.membership.CheckLeader() == nil })
	for _, path := range []string{"example.com/before", "example.com/later"} {
		forged := manifest(path)
		forged.Zip = manifest("example.com/kept").Zip
		if _, err := n.replica.Publisher.ProposeManifest(t.Context(), artifact.Publication{Manifest: forged}); err != nil {
			t.Fatal(err)
		}
	}
	want := map[string]int{"/example.com/before/@v/v1.0.0.zip": 403, "/example.com/kept/@v/v1.0.0.zip": 200, "/cached-only/example.com/later/@v/v1.0.0.zip": 403}
	for path, status := range want {
		w := httptest.NewRecorder()
		n.port.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if w.Code != status || status == 403 && !strings.Contains(w.Body.String(), "example.com/kept@v1.0.0/") {
			t.Errorf("%s: %d %q", path, w.Code, w.Body)
		}
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	out, err := s.Fsck()
	for path, bad := range map[string]bool{"example.com/before": true, "example.com/kept": false, "example.com/later": true} {
		if err == nil || strings.Contains(out, path+"@v1.0.0 zip: ") != bad {
			t.Errorf("fsck of %s: %v\n%s", path, err, out)
		}
	}
	p = s.Start("--offline")
	for path, status := range want {
		s.WantStatus(p, path, status)
	}
}
