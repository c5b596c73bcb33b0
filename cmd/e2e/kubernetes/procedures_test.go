//go:build kubernetes

package kubernetes

import (
	"regexp"
	"strings"
	"testing"
)

func TestMaintenanceOfNodesAndVolumes(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.installThree()
	s.wantWorking()

	// The jobs must not depend on the first pod.
	first := []string{"modmirror-1", "modmirror-0", "modmirror-0", "modmirror-1"}
	s.follow(maintenance, "maintenance.pods={", first...)
	s.waitPaused(0)
	s.wantWorking()
	s.wantContains(s.drill(), drillPassed)

	s.follow(maintenance, "fsck", first...)
	s.mustRun(confirming("reset", s.block(maintenance, "cluster reset", first...)))
	s.follow(maintenance, "maintenance.pods=[]", first...)
	s.waitVoters(3)
	s.wantWorking()

	pods := s.podIDs()
	s.follow("Grow the volumes", "patch")
	s.waitVoters(3)
	s.wantSamePods(pods)
	s.wantWorking()

	s.waitFor(in(0, "cluster status"))
	s.follow("Replace a volume", "delete")
	s.waitVoters(3)
	s.wantContains(s.mustRun("kubectl get pvc data-modmirror-2 -o jsonpath={.spec.resources}"), "200Gi")
	s.wantWorking()
}

func TestScalingOnOneWorker(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.write("values/worker.yaml", "nodeSelector: {kubernetes.io/hostname: w1}")
	s.installOne()

	s.mustRun(upgrade + "--set replicas=5,spread.requireNodes=false")
	s.waitVoters(5)
	s.wantWorking()

	s.makeLeader(4)
	s.follow("Scale", "shrink")
	s.mustRun("kubectl scale statefulset modmirror --replicas=3")
	s.waitVoters(3)
	s.wantWorking()

	s.mustRun(upgrade + "--set replicas=1 --force-conflicts")
	s.waitVoters(1)
	s.wantWorking()
}

func TestEdgesServeAndAreChecked(t *testing.T) {
	t.Parallel()
	primary := newSite(t)
	primary.installOne()
	primary.wantDownload()

	s := newNamespace(t, primary.sources)
	s.token = primary.token
	s.useProxyOf(s.follow("Edges for a CI cluster", "edge.centre",
		"modmirror token", "kubectl -n "+primary.namespace+" exec modmirror-0 -- /modmirror token",
		"github.com/acme", s.privatePrefix(), "https://goproxy.example.com", primary.proxy+",edge.cacheSize=1GB"))
	s.mustRun("kubectl rollout status deployment/modmirror")
	s.wantDownload()

	s.wantFailure(upgrade+"--set edge.tokenSecret=modmirror-tls", "/token/edge-token")
	s.mustRun(upgrade + "--set config.log-level=warn")
	s.wantDownload()
}

func TestPrivateChecksumDatabaseStarts(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.installOne()

	// The Secret exists already, so it is created again with both files.
	commands := s.block("Private checksum database", "sumdb key", "--from-file=", "--from-file=git-token,")
	status, rest, _ := strings.Cut(commands, "\n")
	id := regexp.MustCompile(`(?m)^cluster .*?([A-Z2-7]{26})`).FindStringSubmatch(s.mustRun(status))
	if id == nil {
		t.Fatal("the status has no line with the cluster's id")
	}
	s.mustRun("kubectl delete secret modmirror-files\n" + strings.ReplaceAll(rest, " ID", " "+id[1]))

	s.waitVoters(1)
	s.wantWorking()
	s.waitFor(status + " | grep 'sum.example.com.*active'")
}
