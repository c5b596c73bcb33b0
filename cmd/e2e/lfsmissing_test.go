//go:build long

package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

// If lists omitted the version, as in an outage, @latest would give older code without an error.
func TestVersionWithMissingLFSObjectStaysListed(t *testing.T) {
	const path, late = "/git.example.test/acme/late/@v/", "pushed later"
	s := newLFSSite(t)
	s.host.Create("acme/late.git",
		gittest.Commit{Files: map[string]string{".gitattributes": "*.bin filter=lfs\n"}, Tags: []string{"v1.0.0"}},
		gittest.Commit{Files: map[string]string{"a.bin": gittest.Pointer(late)}, Tags: []string{"v1.1.0"}})
	p := s.start("")

	s.WantStatus(p, path+"v1.0.0.zip", http.StatusOK)
	s.WantStatus(p, path+"v1.1.0.info", http.StatusOK)
	s.WantResponse(p, path+"v1.1.0.zip", http.StatusBadGateway, "git lfs push")
	s.WantResponse(p, path+"list", http.StatusOK, "v1.1.0")
	s.WantResponse(p, "/metrics", http.StatusOK, `reason="failed"} 0`)

	s.host.LFS.Add(late)
	s.WantStatus(p, path+"v1.1.0.zip", http.StatusOK)
}

func TestGoModWithoutLFSObjectReachesEverySite(t *testing.T) {
	t.Parallel()
	const path = "/" + lfsModule + "/@v/"
	g, host := airGap{harness.NewCompany(t, 3)}, gittest.New(t)
	tags := []string{"v1.0.0", "v1.1.0", "v1.2.0", "v1.3.0", "v1.4.0"} // one for each site's first request
	host.Create("acme/model.git", gittest.Commit{Files: lfsFiles(gittest.Pointer(lfsContent)), Tags: tags})

	g.Source = append(g.Source, g.KeyFlag(), "--config", g.Write("lfs.yaml",
		"private: [{match: git.example.test/*/*, git: 'https://git.example.test/{path}.git', read: anyone}]"))
	for _, n := range g.Nodes {
		n.Env = host.Env()
	}
	g.StartNodes()
	g.WaitVoters(3)
	primary := g.Nodes[0]
	g.WaitTreeSize(primary.Process)

	office := &branchOffice{Company: g.Company, dir: filepath.Join(g.Dir, "edge")}
	office.token = g.Write("edge-token", g.MustRun(g.ArgsFor(primary, "token", "add", "office", "--edge", "--read", "*")...))
	edge := office.waitReady(office.launch("--edge", primary.URL, "--cache-size", "1MB"))
	follower := g.Start("--config", g.Write("follower.yaml",
		fmt.Sprintf("private: [{match: git.example.test, upstream: %q, read: anyone}]", primary.URL)))
	g.WaitStatus(follower, "/readyz?writes", http.StatusOK)

	sites := []*harness.Process{g.Nodes[0].Process, g.Nodes[1].Process, g.Nodes[2].Process, edge, follower}
	for i, p := range sites {
		g.WantStatus(p, path+tags[i]+".mod", http.StatusOK)
		g.WantStatus(p, path+tags[i]+".info", http.StatusOK)
		g.WantContains(g.WantStatus(p, path+tags[i]+".zip", http.StatusBadGateway), `"model.bin"`, "release a new version")
	}
	g.WantStatus(follower, path+"v1.0.0.mod", http.StatusOK) // which its source has recorded earlier

	mv := module.Version{Path: lfsModule, Version: "v1.0.0"}
	g.WantResponse(primary.Process, "/sumdb/"+harness.CompanyName+"/lookup/"+mv.String(), http.StatusOK,
		mirrortest.ZipSum(mirrortest.Zip(mv, lfsFiles(lfsContent))))

	batches := host.LFS.Batches.Load()
	g.WantContains(g.MustRun(g.ArgsFor(primary, "export", g.file("bundle"), "--all", "--with-private", "*")...),
		"5 without a zip")
	if got := host.LFS.Batches.Load(); got != batches {
		t.Errorf("the export sent %d requests for zips that it does not need", got-batches)
	}

	host.LFS.Add(lfsContent)
	for i, p := range sites {
		g.WantStatus(p, path+tags[i]+".zip", http.StatusOK)
	}
}

// A list without the version would make @latest give older code without an error.
func TestUnrecordedLFSVersionStaysListedWithPrivateSumDB(t *testing.T) {
	t.Parallel()
	g, host := newAirGap(t), gittest.New(t)
	host.Create("team/lib.git",
		gittest.Commit{Files: map[string]string{".gitattributes": "*.bin filter=lfs\n"}, Tags: []string{"v1.0.0"}},
		gittest.Commit{Files: map[string]string{"a.bin": gittest.Pointer("lost")}, Tags: []string{"v1.1.0"}})
	p := g.Start(gitLibConfig(g.Company, host), g.KeyFlag(), "--retry-for=0s")
	g.WaitTreeSize(p)

	g.WantStatus(p, "/"+gitLib+"/@v/v1.0.0.zip", http.StatusOK)
	if list := getWithHeader(t, p.URL+"/"+gitLib+"/@v/list", "User-Agent", "GoCommand/1", http.StatusOK); list != "v1.0.0\nv1.1.0\n" {
		t.Errorf("got the list %q, want both versions", list)
	}
	g.WantResponse(p, "/"+gitLib+"/@v/v1.1.0.mod", http.StatusBadGateway, "`lfs: pointers`")
}

func TestPrivateCheckAdvisesNoPointersForStoredVersion(t *testing.T) {
	t.Parallel()
	g, host := newAirGap(t), gittest.New(t)
	host.Create("team/lib.git", gittest.Commit{Tags: []string{"v1.0.0"}, Files: map[string]string{
		"go.mod": "module " + gitLib + "\n", ".gitattributes": "*.bin filter=lfs\n", "a.bin": gittest.Pointer("a")}})
	p := g.Start("--config=" + g.Write("git.yaml",
		"private: [{match: git.example.test/*/*, git: 'file://"+host.Dir+"/{path}.git', read: anyone, lfs: pointers}]"))
	g.WaitStatus(p, "/readyz?writes", http.StatusOK)

	// The file loses the key, but the node has not reloaded it.
	check := []string{"private", "check", gitLib, gitLibConfig(g.Company, host), "--data-dir", g.Data}
	g.WantContains(g.wantExit(1, check...), "needs `lfs: pointers`")

	g.WantStatus(p, "/"+gitLib+"/@v/v1.0.0.zip", http.StatusOK)
	if out := g.wantExit(0, check...); !strings.Contains(out, "It is recorded") || strings.Contains(out, "lfs: pointers") {
		t.Errorf("want no advice for a stored version:\n%s", out)
	}
}

func TestUploadWithLFSPointerNeedsConsent(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	p := g.Start("--config", g.Write("uploads.yaml",
		"private: [{match: sdk.example.com, uploads: true}, {match: sdk.example.com/docs, uploads: true, lfs: pointers}]"))
	g.WaitStatus(p, "/readyz?writes", http.StatusOK)
	token := strings.TrimSpace(g.MustRun("token", "add", "release", "--publish", "sdk.example.com", "--data-dir", g.Data))

	for _, tt := range []struct {
		path, model string
		want        int
	}{
		{"sdk.example.com/model", gittest.Pointer(lfsContent), http.StatusBadRequest},
		{"sdk.example.com/model", lfsContent, http.StatusCreated},
		{"sdk.example.com/docs", gittest.Pointer(lfsContent), http.StatusCreated},
	} {
		files := lfsFiles(tt.model)
		files["go.mod"] = "module " + tt.path + "\n"
		zip := mirrortest.Zip(module.Version{Path: tt.path, Version: "v1.0.0"}, files)

		status, body := harness.Upload(p.URL, token, bytes.NewReader(zip))
		if status != tt.want || status == http.StatusBadRequest && !strings.Contains(body, `"model.bin" is a Git LFS pointer`) {
			t.Errorf("%s with %.10q: got %d %q, want %d", tt.path, tt.model, status, body, tt.want)
		}
	}
}
