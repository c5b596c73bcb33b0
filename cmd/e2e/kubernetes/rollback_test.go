//go:build kubernetes

package kubernetes

import (
	"fmt"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

func TestHelmRollbackLosesNothing(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	release := releaseDir(harness.LastRelease.Commit)
	must(t, manageImages("import", filepath.Join(release, "image.oci.tar")))

	for name, pods := range map[string]int{"one pod": 1, "three pods": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testRollback(newSite(t), release, pods)
		})
	}
}

// testRollback goes from a release to the current one and back. A single pod, whose rollout is
// quick, then upgrades permanently.
func testRollback(s *site, release string, pods int) {
	newImage := s.image()
	s.useChart(release)
	oldImage := s.image()
	if oldImage == newImage {
		s.t.Fatalf("both releases have the image %s; raise cmd/modmirror/VERSION", oldImage)
	}

	s.useProxyOf(s.mustRun(fmt.Sprint("helm install modmirror deploy/helm --set replicas=", pods)))
	s.waitVoters(pods)
	s.addToken()
	stored := s.storeModules()
	withLeakedToken := *s
	withLeakedToken.token = s.mustRun(in(0, "token add leaked --read "+s.privatePrefix()) + " 2>log")

	s.useChart(currentRelease)
	toNew := s.block("Upgrade", "helm upgrade", "registry.example.com/modmirror:VERSION", newImage)
	s.rollOut(toNew, newImage, pods)
	stored += s.storeModules()
	s.mustRun(in(0, "token revoke leaked"))
	s.wantBackup()

	wantNothingLost := func() {
		s.wantWorking()
		cached := *s
		cached.proxy += "/cached-only"
		s.mustRun(cached.download(stored))
		s.wantFailure(withLeakedToken.download(stored), "401 Unauthorized")
	}
	s.rollOut(s.block("Upgrade", "helm rollback", "REVISION", "1"), oldImage, pods)
	wantNothingLost()
	if pods > 1 {
		return
	}

	stored += s.storeModules()
	s.rollOut(toNew, newImage, pods)
	s.mustRun(in(0, "cluster finalize --yes"))
	wantNothingLost()
}

// storeModules downloads new modules, and returns them as further arguments for go.
func (s *site) storeModules() string {
	s.t.Helper()
	s.wantDownload()
	modules := s.addModules()
	s.mustRun(s.download(modules))
	return " " + modules
}

// rollOut runs a command that must give all pods the image. With several pods, no build may fail.
func (s *site) rollOut(command, image string, pods int) {
	s.t.Helper()
	replacePods := func() {
		s.mustRun(command)
		s.waitVoters(pods)
	}
	if pods > 1 {
		s.wantBuildsDuring(replacePods)
	} else {
		replacePods()
	}

	s.wantContains(s.mustRun("kubectl get pod modmirror-0 -o jsonpath={.spec.containers[0].image}"), image)
}
