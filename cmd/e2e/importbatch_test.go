//go:build long

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// stockVersions is stockOld for count versions of one module.
func stockVersions(s *harness.MoveSite, path string, count int) (all []module.Version) {
	for i := range count {
		all = append(all, stockOld(s, fmt.Sprintf("%s@v1.%d.0", path, i)))
	}
	return all
}

// importReport parses the output of import --json.
func importReport(t *testing.T, out []byte) (r importer.Report) {
	t.Helper()
	if err := json.Unmarshal(out, &r); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return r
}

// The node dies while some batches are acknowledged, and another is partly in the store. At most
// 512 versions are open at a time, so the command has counted some before the 550th lookup.
func TestImportKilledInBatch(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	all := stockVersions(s, "example.com/m", 600)
	p := s.Start()

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var lookups atomic.Int32
	s.Upstream.Mount("/sumdb/"+harness.DatabaseName, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/lookup/") && lookups.Add(1) == 550 {
			p.Kill()
			interrupt()
		}
		s.DB.ServeHTTP(w, r)
	}))

	cmd := exec.CommandContext(ctx, s.Bin, "import", s.Store, "--json", "--data-dir", s.Data)
	cmd.Env, cmd.Cancel = s.Env(), func() error { return cmd.Process.Signal(os.Interrupt) }
	out, err := cmd.Output()
	first := importReport(t, out)
	if err == nil || first.Imported == 0 {
		t.Fatalf("the first import: %+v, %v", first, err)
	}

	p = s.Start()
	out, err = s.ImportCommand("store", "--json").Output()
	second := importReport(t, out)
	if err != nil || second.Stored < first.Imported || second.Imported == 0 {
		t.Errorf("%d versions were acknowledged; the second import: %+v, %v", first.Imported, second, err)
	}
	wantStored(s, p, all...)

	// This many zips take an export more than one request.
	s.MustRun("export", "all.tar", "--all", "--data-dir", s.Data)
	key := strings.TrimSpace(s.MustRun("signing-key", "--data-dir", s.Data))
	s.WantExit(s.ImportCommand("all.tar", "--dry-run", "--exporter-key", key, "--sumdb", s.DB.Key()), 0, "600 verified")
	s.MustStop(p)
	s.WantCleanFsck()
}

func TestImportThroughFollower(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, 3)
	s := harness.MoveSiteOf(c.Site)
	all := slices.Concat(stockVersions(s, "example.com/m", 40), stockVersions(s, movePrivate+"/m", 20))
	bad := stockOld(s, "example.com/m@v1.20.1")
	s.Write(s.File(bad, artifact.Zip), string(mirrortest.HonestZip(bad)))

	c.Source = append(c.Source, moveConfig(s, ", read: anyone")...)
	c.StartNodes()
	c.WaitVoters(3)
	follower := c.Nodes[(slices.Index(c.Nodes, c.WaitLeader())+1)%3]

	cmd := follower.Command(t.Context(), c, "import", s.Store, "--peer", follower.Peer, "--cluster-token-file", c.Token)
	s.WantExit(cmd, 1, "60 imported", "private: 20", "1 left out", "invalid    "+bad.String())

	follower.Kill()
	s.Old.Down(true)
	leader := c.WaitLeader().Process
	wantStored(s, leader, all...)
	s.WantStatus(leader, storedPath(bad, artifact.Mod), http.StatusNotFound)
}

// Two repositories of a store have other content for one private version.
func TestImportOfVersionThatComesTwice(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	mv := stockOld(s, movePrivate+"/m@v1.0.0")
	mod := string(s.Old.Artifact(mv, artifact.Mod))
	s.Store += "/second"
	s.Write(s.File(mv, artifact.Mod), mod)
	s.Write(s.File(mv, artifact.Zip), string(mirrortest.Zip(mv, map[string]string{"go.mod": mod})))

	p := s.Start(moveConfig(s, ", read: anyone")...)
	s.WantExit(s.ImportCommand("store"), 1, "1 imported", "1 already stored", "differs    "+mv.String())
	wantStored(s, p, mv)
}

// Versions that share a commit each get one record in the own checksum database.
func TestImportIntoOwnSumDB(t *testing.T) {
	t.Parallel()
	c := harness.NewCompany(t, 0)
	s := harness.MoveSiteOf(c.Site)
	all := slices.Concat(stockVersions(s, "example.com/m", 10), stockVersions(s, movePrivate+"/m", 30))
	p := s.Start(append(moveConfig(s, ", read: anyone"), c.KeyFlag())...)
	s.WaitStatus(p, harness.CompanyDB+"/supported", http.StatusOK)

	s.WantExit(s.ImportCommand("store"), 0, "40 imported", "private: 30")
	s.Old.Down(true)
	c.WaitSigned(p, int64(len(all)))

	for _, mv := range all {
		got := s.WantStatus(p, harness.CompanyDB+"/lookup/"+mv.String(), http.StatusOK)
		if want := goSumOf(s, mv); !strings.Contains(got, want) {
			t.Errorf("the lookup of %s is %q, want the lines %q", mv, got, want)
		}
	}
	if s.UpstreamRequests(movePrivate) > 0 {
		t.Error("a private module was named to the public upstream")
	}
}
