//go:build long

package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate/cluster"
)

// waitRecordsProblem waits until a site has, or no longer has, a problem of the kind "records".
func waitRecordsProblem(s *harness.Company, site *harness.Process, want bool) {
	s.T.Helper()
	s.WaitFor(fmt.Sprintf("status with problem = %v", want), func() bool {
		return strings.Contains(s.WantStatus(site, "/metrics", http.StatusOK), `modmirror_problems{kind="records"}`) == want
	}, site.Output)
}

func TestLostVersionsReturnOnlyWithTheSameFiles(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	uploaded := module.Version{Path: harness.CompanyHost + "/sdk", Version: "v1.0.0"}
	entries := s.PrivateFlag("{match: " + uploaded.Path + ", uploads: true}")
	p := s.Start(entries)
	run := func(args ...string) string { return s.MustRun(append(args, "--data-dir", s.Data)...) }

	publisher := strings.TrimSpace(run("token", "add", "release", "--publish", uploaded.Path))
	upload := func(source string, want int) {
		t.Helper()
		zip := mirrortest.Zip(uploaded, map[string]string{"go.mod": "module " + uploaded.Path + "\n", "a.go": source})
		if status, body := harness.Upload(p.URL, publisher, bytes.NewReader(zip)); status != want {
			t.Fatalf("upload of %q: got status %d, want %d: %s", source, status, want, body)
		}
	}

	run("backup", "backup")
	upload("package sdk\n", http.StatusCreated)
	fetched := s.AddPrivate("open/lib")
	s.WantStatus(p, zipAt(fetched), http.StatusOK)
	s.MustStop(p)

	out, errs, err := s.TryRun("restore", "backup", "--replace", "--sumdb", s.DB.Key(), "--data-dir", s.Data)
	if err == nil {
		t.Error("the restore has lost an upload, and exits with 0")
	}
	s.WantContains(out, uploaded.String(), fetched.String())
	s.WantContains(errs, "has lost 1 upload", "The rest is restored")

	moved := mirrortest.New()
	defer moved.Close()
	moved.Add(harness.CompanyArchive(fetched.Path) + "// the tag has moved\n")
	p = s.Start(s.PrivateFlag("{match: "+uploaded.Path+", uploads: true}",
		fmt.Sprintf("{match: %s, upstream: %q, read: anyone}", fetched.Path, moved.URL())))

	s.WantResponse(p, zipAt(fetched), http.StatusForbidden, "had other content before this mirror was restored")
	upload("package sdk // generated again\n", http.StatusForbidden)
	upload("package sdk\n", http.StatusCreated)
}

// The primary is restored from a backup that lacks three uploads. Nothing tells it their hashes, so
// only the sites can notice that two of them return with other content.
func TestSitesCompareUploadsAfterRestore(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	const path = harness.CompanyHost + "/sdk"
	startPrimary := func() {
		o.centre = o.Start(o.PrivateFlag("{match: " + path + ", uploads: true, read: anyone}"))
		o.connect()
	}
	o.MustStop(o.centre)
	startPrimary()

	publisher := strings.TrimSpace(o.runAtCentre("token", "add", "release", "--publish", path))
	upload := func(mv module.Version, goMod, source string) {
		t.Helper()
		zip := mirrortest.Zip(mv, map[string]string{"go.mod": "module " + path + "\n" + goMod, "a.go": source})
		if status, body := harness.Upload(o.centre.URL, publisher, bytes.NewReader(zip)); status != http.StatusCreated {
			t.Fatalf("upload of %s: got status %d, want 201: %s", mv, status, body)
		}
	}
	at := func(version string) module.Version { return module.Version{Path: path, Version: version} }
	kept, returns, otherZip, otherGoMod := at("v1.0.0"), at("v1.1.0"), at("v1.2.0"), at("v1.3.0")

	upload(kept, "", "package sdk\n")
	o.runAtCentre("backup", "backup")
	for _, mv := range []module.Version{returns, otherZip, otherGoMod} {
		upload(mv, "", "package sdk\n")
	}

	cache := o.startEdge()
	o.dir = filepath.Join(o.Dir, "keep-all")
	keepAll := o.waitReady(o.launch("--edge", o.link.URL, "--keep-all", "--peer-listen", "localhost:0"))
	followerDir := filepath.Join(o.Dir, "follower")
	follower := o.Start("--data-dir", followerDir, "--follow", o.link.URL, "--config",
		o.Write("follower.yaml", fmt.Sprintf("private: [{match: %s, upstream: %q, read: anyone}]", path, o.link.URL)))
	sites := []*harness.Process{cache, keepAll, follower}
	for _, site := range sites {
		for _, mv := range []module.Version{kept, returns, otherZip, otherGoMod} {
			o.WantStatus(site, modAt(mv), http.StatusOK)
			o.WantStatus(site, zipAt(mv), http.StatusOK)
		}
	}

	o.MustStop(o.centre)
	o.Data = filepath.Join(o.Dir, "restored")
	o.WantContains(o.runAtCentre("restore", "backup", "--sumdb", o.DB.Key()), "not checked: the uploads")
	startPrimary()

	o.Subtest("a lost version is reported, and can be published from a site", func(t *testing.T) {
		for _, site := range sites {
			waitRecordsProblem(o.Company, site, true)
			zip := o.WantStatus(site, zipAt(returns), http.StatusOK)
			if status, body := harness.Upload(o.centre.URL, publisher, strings.NewReader(zip)); status != http.StatusCreated {
				t.Errorf("got status %d, want 201: %s", status, body)
			}
		}
	})

	upload(otherZip, "", "package sdk // generated again\n")
	upload(otherGoMod, "go 1.21\n", "package sdk\n")

	o.Subtest("other content is refused", func(t *testing.T) {
		for _, site := range sites {
			o.WaitStatus(site, zipAt(otherZip), http.StatusForbidden)
			o.WaitStatus(site, modAt(otherGoMod), http.StatusForbidden)
			o.WantResponse(site, zipAt(otherGoMod), http.StatusForbidden, "other content at the primary mirror")
			o.WantStatus(site, harness.ArtifactPath(otherZip, artifact.Info), http.StatusForbidden)
			o.WantStatus(site, modAt(otherZip), http.StatusOK)
			o.WantStatus(site, zipAt(kept), http.StatusOK)
			o.WantStatus(site, zipAt(returns), http.StatusOK)

			if list := o.WantStatus(site, "/"+path+"/@v/list", http.StatusOK); strings.Contains(list, otherZip.Version) {
				t.Errorf("got the list %q, want none with %s", list, otherZip.Version)
			}
		}
	})

	o.Subtest("a removal ends the problem", func(*testing.T) {
		for _, mv := range []module.Version{otherZip, otherGoMod} {
			o.runAtCentre("remove", mv.String(), "--reason", "two contents")
			o.MustRun("remove", mv.String(), "--reason", "two contents", "--data-dir", followerDir)
		}
		for _, site := range sites {
			waitRecordsProblem(o.Company, site, false)
		}
	})
}

func TestRestoreWarnsOfRunningCluster(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	s.StartNodes()
	s.WaitVoters(3)
	backup := filepath.Join(s.Dir, "backup")
	s.MustRun(s.ArgsFor(s.Nodes[0], "backup", backup)...)

	restore := func(token, want string) (dir string) {
		t.Helper()
		dir = t.TempDir()
		out, code := s.RunWithExitCode("restore", backup, "--sumdb", s.DB.Key(), "--data-dir", dir,
			"--cluster-token-file", token)
		if code != exitOK || strings.Contains(out, "warning") != (want != "") || !strings.Contains(out, want) {
			t.Errorf("got exit code %d and %q, want 0 and the warning %q", code, out, want)
		}
		return dir
	}
	restore(s.Token, "the backup's cluster still runs with a quorum")
	restore(filepath.Join(s.Dir, "no-token"), "with an empty data directory, --join and the cluster token")

	added := s.AddNode()
	s.StartNodes(added)

	test := s.AddNode()
	test.Dir = restore(s.Token, "use new addresses, and leave out --join and --bootstrap-expect")
	args := s.Args(test)
	for _, flag := range []string{"--join", "--bootstrap-expect"} {
		i := slices.Index(args, flag)
		args = slices.Delete(args, i, i+2)
	}
	s.LaunchWith(test, args...)
	if err := test.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}

	production := s.WaitView(added, "four members", func(v cluster.View) bool { return len(v.Nodes) == 4 })
	if alone := s.View(test); len(alone.Nodes) != 1 || alone.Cluster == production.Cluster {
		t.Errorf("the test node is one of %d nodes of cluster %s, want its own cluster", len(alone.Nodes), alone.Cluster)
	}
	if production.Found.Has(problem.SecondHistory) {
		t.Errorf("got the problems %q, want no second history", production.Found.Lines())
	}

	for _, n := range s.Nodes[1:] {
		n.Kill()
	}
	s.WaitView(s.Nodes[0], "loss of the quorum", func(v cluster.View) bool { return v.Quorum().Spare() < 0 })
	restore(s.Token, "")
}
