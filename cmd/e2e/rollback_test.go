//go:build slow

package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// A mirror with a private checksum database, a bucket and an edge is upgraded, rolled back, and
// upgraded again, while builds run. The data of every phase remains.
func TestRollbackLosesNothing(t *testing.T) {
	t.Parallel()
	s := newRollbackSite(t)
	s.addPhase("before", s.old)
	s.install(s.Site)

	if harness.HasRollbackWindow() {
		s.rollBackInWindow()
	} else {
		s.rollBackAtSameLevel()
	}
}

func (s *rollbackSite) rollBackInWindow() {
	firstEnd := s.waitWindow()
	s.rollBackAndUpgrade()
	if end := s.waitWindow(); !end.After(firstEnd) {
		s.T.Errorf("the second window ends at %v, want later than the first, %v", end, firstEnd)
	}
	s.addPhase("again", s.Site)

	s.finalize()
	s.addPhase("final", s.Site)
}

// Without a new feature level, a rollback has no deadline, and cluster finalize does not prevent it.
func (s *rollbackSite) rollBackAtSameLevel() {
	s.WaitView(s.Nodes[0], "no rollback window and no problems", func(v cluster.View) bool {
		return v.Level.Rollback == nil && len(v.Level.Waits) == 0 && len(v.Problems) == 0
	})
	s.WantContains(s.run(s.Site, "cluster", "finalize", "--yes"), "nothing is left to do")
	s.WantContains(s.MustRun("cluster", "finalize", "--yes", "--data-dir", s.office.dir), "nothing is left to do")

	s.rollBackAndUpgrade()
	s.addPhase("again", s.Site)
}

func (s *rollbackSite) rollBackAndUpgrade() {
	s.addPhase("upgraded", s.Site)
	s.wantOldReleaseReadsData()

	s.install(s.old)
	s.addPhase("back", s.old)

	s.install(s.Site)
}

// On a single node, no process of this release sees the rollback happen.
func TestSingleNodeRollsBack(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	old := releaseSite(s.Site, harness.LastRelease)

	if harness.HasRollbackWindow() {
		testSingleNodeInWindow(s, old)
	} else {
		testSingleNodeAtSameLevel(s, old)
	}
}

func testSingleNodeInWindow(s *harness.Company, old *harness.Site) {
	finalize := []string{"cluster", "finalize", "--yes", "--data-dir", s.Data}

	for upgrades := range 2 {
		p := old.Start()
		s.WaitStatus(p, "/readyz?writes", http.StatusOK)
		wantFailure(s.Site, "upgrade every node", finalize...)
		// A commit waits until the node has registered its release.
		s.WantStatus(p, zipAt(s.AddPublic(fmt.Sprint("lib", upgrades))), http.StatusOK)
		s.MustStop(p)

		p = s.Start()
		poll.WaitFor(s.T, "a new window", func() bool { return strings.Count(p.Output(), "possible for 7 days") > upgrades })
		s.MustStop(p)
	}

	p := s.Start()
	s.WantContains(s.MustRun(finalize...), "needs a restore.\ndone")
	s.MustStop(p)
	s.WantContains(old.WantStartError(), "start the version that ran here before")
}

func testSingleNodeAtSameLevel(s *harness.Company, old *harness.Site) {
	var stored []module.Version
	for i, release := range []*harness.Site{old, s.Site, old, s.Site} {
		p := release.Start()
		s.WaitStatus(p, "/readyz?writes", http.StatusOK)
		for _, m := range stored {
			s.WantStatus(p, "/cached-only"+zipAt(m), http.StatusOK)
		}

		stored = append(stored, s.AddPublic(fmt.Sprint("lib", i)))
		s.WantStatus(p, zipAt(stored[i]), http.StatusOK)
		s.WantContains(s.MustRun("cluster", "finalize", "--yes", "--data-dir", s.Data), "nothing is left to do")
		s.MustStop(p)
	}
}

// rollbackSite is a cluster of three nodes, and an edge that fetches from one of them.
type rollbackSite struct {
	*harness.Company
	old    *harness.Site // runs the commands of the previous release
	reach  []string      // the flags that reach the bucket
	office *branchOffice
	edge   *harness.Process
	token  string                 // may read and publish
	laptop *harness.CompanyLaptop // remembers the tree heads that it has seen
	phases []phaseData
}

// phaseData is the data that the mirror got while it ran one release.
type phaseData struct {
	public, private, uploaded, removed module.Version
	revoked                            string
}

func newRollbackSite(t *testing.T) *rollbackSite {
	t.Helper()
	s := &rollbackSite{Company: harness.NewCompany(t, 3)}
	s.old = releaseSite(s.Site, harness.LastRelease)
	_, s.reach = servedBucket(t)
	s.Source = slices.Concat(s.Source, s.reach, []string{"--bucket", "s3://test", "--own-sumdb-bucket",
		s.KeyFlag(), privateFlagWithUploads(s.Company)})
	runRelease(s.Cluster, s.old.Bin)
	s.WaitTreeSize(s.Nodes[0].Process)

	s.token = s.run(s.old, "token", "add", "ci", "--read", harness.CompanyHost, "--publish", harness.CompanyHost+"/sdk")
	s.laptop = s.Laptop(s.Nodes[0].URL, nil)

	edgeToken := s.run(s.old, "token", "add", "office", "--edge", "--read", harness.CompanyHost)
	s.Write("edge-token", edgeToken)
	s.office = newCutOffice(s.Company)
	s.linkEdgeTo(s.Nodes[0])
	s.startEdge(s.old)
	return s
}

// startEdge starts the edge with the default retry window, which the harness otherwise disables.
// If the link has chosen a node that stops before the request arrives, the link responds with 502.
func (s *rollbackSite) startEdge(release *harness.Site) {
	s.T.Helper()
	s.edge = s.office.startEdgeOf(release.Bin, "--retry-for", retry.DefaultWindow.String())
}

// run runs a command of a release at the first node.
func (s *rollbackSite) run(release *harness.Site, args ...string) string {
	s.T.Helper()
	return strings.TrimSpace(release.MustRun(s.ArgsFor(s.Nodes[0], args...)...))
}

// linkEdgeTo sends the edge's new requests to a node, as a load balancer would.
func (s *rollbackSite) linkEdgeTo(n *harness.Node) {
	s.office.target.Store(&url.URL{Scheme: "http", Host: n.Listen})
}

// install restarts one node after the other with a release, while builds fetch new modules from the
// cluster and from the edge. Then it restarts the edge.
func (s *rollbackSite) install(release *harness.Site) {
	s.T.Helper()
	front := httptest.NewServer(s.NewBalancer())
	defer front.Close()

	var running []*builds
	for name, proxy := range map[string]string{"cluster": front.URL, "edge": s.edge.URL} {
		var modules []module.Version
		for i := range 40 {
			modules = append(modules, s.AddPublic(fmt.Sprintf("%s%d-%d", name, len(s.phases), i)))
		}
		running = append(running, startBuilds(s.Cluster, proxy, modules))
	}

	waitBuilds := func() {
		for _, b := range running {
			waitMoreBuilds(s.Cluster, b)
		}
	}
	for i, n := range s.Nodes {
		s.linkEdgeTo(s.Nodes[(i+1)%len(s.Nodes)])
		replaceBinary(s.Cluster, n, release.Bin)
		waitBuilds()
	}

	for _, b := range running {
		b.stop.Store(true)
		if err := <-b.ended; err != nil {
			s.T.Error(err)
		}
		s.T.Logf("%d builds", b.count.Load())
	}
	s.WaitInSync()

	s.MustStop(s.edge)
	s.startEdge(release)
}

// waitWindow waits for the rollback window, checks how the commands show it, and returns its end.
func (s *rollbackSite) waitWindow() time.Time {
	s.T.Helper()
	v := s.WaitView(s.Nodes[0], "a rollback window without problems", func(v cluster.View) bool {
		return v.Level.Rollback != nil && len(v.Level.Waits) == 0 && len(v.Problems) == 0
	})

	want := append(catalog.FeaturesAbove(harness.LastRelease.Level), "possible until", "modmirror cluster finalize")
	for _, command := range [][]string{{"status"}, {"cluster", "status"}} {
		s.WantContains(s.run(s.Site, command...), want...)
	}
	s.WantContains(s.MustRun("status", "--data-dir", s.office.dir), "possible until")
	return v.Level.Rollback.Until
}

// addPhase changes the mirror with the commands of a release, and checks the data of all phases.
func (s *rollbackSite) addPhase(name string, release *harness.Site) {
	s.T.Helper()
	first := s.Nodes[0]
	d := phaseData{public: s.AddPublic(name), private: s.AddPrivate("open/" + name),
		uploaded: s.AddPrivate("sdk/" + name), removed: s.AddPublic("removed-" + name),
		revoked: s.run(release, "token", "add", name, "--read", harness.CompanyHost)}
	s.phases = append(s.phases, d)

	zip := bytes.NewReader(s.Vault.Artifact(d.uploaded, artifact.Zip))
	if got, body := harness.Upload(first.URL, s.token, zip); got != http.StatusCreated {
		s.T.Fatalf("upload of %s: got status %d, want 201: %s", d.uploaded, got, body)
	}
	s.WaitStatus(harness.CompanyLogin(s.edge, d.revoked), zipAt(d.uploaded), http.StatusOK)
	s.WantStatus(s.edge, zipAt(d.removed), http.StatusOK)

	s.run(release, "token", "revoke", name)
	s.run(release, "remove", d.removed.String(), "--reason", "licence")
	s.WaitStatus(s.edge, zipAt(d.removed), http.StatusForbidden)
	s.WaitStatus(harness.CompanyLogin(s.edge, d.revoked), zipAt(d.uploaded), http.StatusUnauthorized)

	// The go command proves that each new tree head extends the one that it remembers.
	for m, proxy := range map[module.Version]string{d.public: s.edge.URL, d.private: first.URL} {
		if err := s.laptop.Run("mod download "+m.String(), "", "GOPROXY="+proxy); err != nil {
			s.T.Errorf("%s: %v", name, err)
		}
	}

	for _, d := range s.phases {
		for _, n := range s.Nodes {
			s.wantPhase(n.Process, d)
		}
		s.wantPhase(s.edge, d)
	}
}

func (s *rollbackSite) wantPhase(p *harness.Process, d phaseData) {
	s.T.Helper()
	reader := harness.CompanyLogin(p, s.token)
	for _, m := range []module.Version{d.public, d.private, d.uploaded} {
		s.WantStatus(reader, zipAt(m), http.StatusOK)
		s.WantResponse(reader, companyLookup(m), http.StatusOK, s.Record(m))
	}
	s.WantResponse(p, lookupPath(d.public), http.StatusOK, s.Record(d.public))
	if got := s.Upstream.Count(zipAt(d.public)) + s.Vault.Count(zipAt(d.private)); got != 2 {
		s.T.Errorf("the sources sent %s and %s %d times, want once each", d.public, d.private, got)
	}

	s.WantResponse(p, zipAt(d.removed), http.StatusForbidden, "licence")
	s.WantStatus(harness.CompanyLogin(p, d.revoked), zipAt(d.uploaded), http.StatusUnauthorized)
}

// wantOldReleaseReadsData has the previous release check a backup, a restored data directory, the
// bucket and a node's disk, all of which this release has written.
func (s *rollbackSite) wantOldReleaseReadsData() {
	s.T.Helper()
	backup, restored := filepath.Join(s.Dir, "backup"), filepath.Join(s.Dir, "restored")
	s.run(s.Site, "backup", backup)
	s.MustRun(append([]string{"restore", backup, "--sumdb", s.DB.Key(), "--data-dir", restored}, s.reach...)...)
	s.old.MustRun("fsck", "--data-dir", restored)

	// The old release's drill reports a removed zip as missing until the bucket has the removal.
	s.WaitBucket()
	for _, from := range []string{backup, "s3://test"} {
		s.old.MustRun(append([]string{"restore", from, "--check", "--sumdb", s.DB.Key()}, s.reach...)...)
	}
	s.run(s.old, "backup", backup)

	last := s.Nodes[2]
	s.WaitInSync()
	s.WaitTiles(last)
	s.MustStop(last.Process)
	s.old.MustRun("fsck", "--data-dir", last.Dir)
	s.StartNodes(last)
	s.WaitVoters(3)
}

// finalize ends the rollback window, at a follower while another is down, and at the edge.
func (s *rollbackSite) finalize() {
	s.T.Helper()
	leader := slices.Index(s.Nodes, s.WaitLeader())
	follower, stopped := s.Nodes[(leader+1)%len(s.Nodes)], s.Nodes[(leader+2)%len(s.Nodes)]
	command := s.ArgsFor(follower, "cluster", "finalize")

	s.MustStop(stopped.Process)
	s.WaitView(follower, "a member that is down", func(v cluster.View) bool {
		return slices.ContainsFunc(v.Nodes, func(m cluster.MemberView) bool { return m.Name == stopped.Name && !m.Alive })
	})
	preview, _ := s.RunWithExitCode(command...)
	s.WantContains(preview, "down or unreachable: "+stopped.Name+".", "changes every client's GOSUMDB")
	wantFailure(s.Site, "nothing was changed", command...)

	s.WantContains(s.MustRun(append(command, "--yes")...), "done")
	s.StartNodes(stopped)
	s.WaitVoters(3)
	s.WantContains(s.MustRun(command...), "nothing is left to do")
	s.WantContains(s.MustRun(s.ArgsFor(follower, "audit")...), catalog.ActionFinalize)
	for _, n := range s.Nodes {
		s.WaitView(n, "the newest level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	}

	s.WantContains(s.MustRun("cluster", "finalize", "--yes", "--data-dir", s.office.dir), "needs an empty data directory.\ndone")
}
