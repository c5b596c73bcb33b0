//go:build kubernetes

package kubernetes

import (
	"testing"
)

func TestMistakenUpgradeChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.installOne()
	pods := s.podIDs()

	const config = "kubectl get secret modmirror-config -o jsonpath={.data}"
	before := s.mustRun(config)
	for _, mistake := range []struct{ flags, want string }{
		{"--set config.max-sise=50GB", "max-size"},
		{"--set secrets.files=", "/secrets/git-token"},
		{"--set secrets.tls=modmirror-files", "--listen-cert"},
		{"--set secrets.tls=absent", "the Secret absent"},
		{"--set serviceAccount.name=absent", `serviceaccount "absent" not found`},
		{"--set podSecurityContext.runAsUser=0", "violates PodSecurity"},
		{"--set resources.requests.memory=2Gi", "raise resources.limits.memory"},
		{"--set storage.size=200Gi", "#grow-the-volumes"},
		{"--set backup.restore=true", "needs an empty volume"},
	} {
		s.wantRefusal(upgrade+mistake.flags, mistake.want)
	}
	s.wantSamePods(pods)
	s.wantContains(s.mustRun(config), before)
	s.wantDownload()

	// The corrected upgrade needs no upstream. It also names the generated token, which must stay.
	s.upstream.Down(true)
	s.mustRun(upgrade + "--set config.max-size=50GB,secrets.clusterToken=modmirror-token")
	s.upstream.Down(false)
	s.waitVoters(1)
	s.wantWorking()
}

func TestUpgradeFailsIfCheckCannotRun(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.installOne()
	pods := s.podIDs()

	for value, reason := range map[string]string{
		"resources.requests.cpu=9000": "Insufficient cpu",
		"image=localhost/absent:1":    "is not present",
	} {
		s.wantFailure(upgrade+"--timeout 30s --set podLabels.site=$NAMESPACE,"+value, checkPod)
		s.waitFor("kubectl describe pod modmirror-check | grep '" + reason + "'")
		s.mustRun("kubectl drain w1 w2 w3 --dry-run=server --delete-emptydir-data --pod-selector site=$NAMESPACE")
	}
	s.wantSamePods(pods)
}

func TestRollbackAndMaintenanceNeedNoWorker(t *testing.T) {
	skipIfShort(t)
	s := newSite(t)
	s.installOne()

	const uncordon = "kubectl uncordon w1 w2 w3"
	t.Cleanup(func() { s.mustRun(uncordon) })
	s.mustRun("kubectl cordon w1 w2 w3")
	s.mustRun(upgrade + "--set 'maintenance.pods={modmirror-0}'")
	s.mustRun(upgrade + "--set-json 'maintenance.pods=[]'")
	s.mustRun(upgrade + "--set skipUpgradeChecks=true,config.max-sise=50GB")
	s.waitPod(0, "phase", "Pending")
	s.mustRun("helm rollback modmirror 1")

	s.mustRun(uncordon)
	s.waitVoters(1)
	s.wantWorking()
}

func TestInstallFromTemplate(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)

	s.mustRun(`modmirror cluster token --new >cluster-token
		kubectl create secret generic own --from-file=cluster-token
		helm template modmirror deploy/helm --set secrets.clusterToken=own | kubectl apply -f -`)
	s.proxy = "https://modmirror." + s.namespace + ".svc:3000"
	s.waitVoters(1)
	s.addToken()
	s.wantWorking()
}
