//go:build kubernetes

package kubernetes

import (
	"fmt"
	"regexp"
	"strings"
)

const upgrade = "helm upgrade modmirror deploy/helm --reuse-values "

// in returns a command line that runs modmirror in a pod of the StatefulSet.
func in(pod int, args string) string {
	return fmt.Sprintf("kubectl exec modmirror-%d -- /modmirror %s", pod, args)
}

// image returns the default image of the chart.
func (s *site) image() string { return s.mustRun("sed -n 's/^image: //p' deploy/helm/values.yaml") }

func (s *site) installOne() {
	s.t.Helper()
	s.useProxyOf(s.follow("Install", "kind load"))
	s.waitVoters(1)
	s.addToken()
}

func (s *site) installThree() {
	s.t.Helper()
	commands := s.block("Install", "replicas=3", "registry.example.com/modmirror:VERSION", s.image())
	install, status, _ := strings.Cut(commands, "\n")
	s.useProxyOf(s.mustRun(install))
	s.waitVoters(3)
	s.waitFor(status)
	s.addToken()
}

// useProxyOf gives clients the first GOPROXY in the chart's notes.
func (s *site) useProxyOf(notes string) {
	s.t.Helper()
	s.wantContains(notes, "GOPROXY=")
	s.proxy = regexp.MustCompile(`GOPROXY=(\S+)`).FindStringSubmatch(notes)[1]
}

func (s *site) addToken() {
	s.t.Helper()
	s.token = s.mustRun(in(0, "token add builds --read "+s.privatePrefix()) + " 2>log || { cat log; false; }")
}

// waitPod waits until a field of a pod's status has a value. A terminating pod does not count.
func (s *site) waitPod(pod int, field, value string) {
	s.t.Helper()
	s.waitFor(fmt.Sprintf(
		"kubectl get pod modmirror-%d -o jsonpath='{.metadata.deletionTimestamp}{.status.%s}' | grep -x %s",
		pod, field, value))
}

func (s *site) waitReady(pod int) {
	s.t.Helper()
	s.waitPod(pod, `conditions[?(@.type=="Ready")].status`, "True")
}

func (s *site) waitPaused(pod int) {
	s.t.Helper()
	s.waitPod(pod, "initContainerStatuses[0].started", "true")
}

// waitVoters waits until n pods are up to date and ready, and are the voters of one cluster.
func (s *site) waitVoters(n int) {
	s.t.Helper()
	s.mustRun("kubectl rollout status statefulset/modmirror")
	for pod := range n {
		s.waitReady(pod)
	}
	s.waitFor(fmt.Sprintf(`%s | tee /dev/stderr | grep -c '"voter": true' | grep -x %d`, in(0, "cluster status --json"), n))
}

// makeLeader waits until a pod leads. The transfer itself fails if that pod leads already.
func (s *site) makeLeader(pod int) {
	s.t.Helper()
	name := fmt.Sprint("modmirror-", pod)
	s.waitFor(fmt.Sprintf(`%s || true; %s | grep '"leaderName": "%s"'`,
		in(0, "cluster transfer "+name), in(0, "status --json"), name))
}

// podIDs returns a text that changes if a pod of the mirror is replaced.
func (s *site) podIDs() string {
	return s.mustRun("kubectl get pods -l app.kubernetes.io/component=node " +
		"-o jsonpath='{..metadata.uid}{..metadata.deletionTimestamp}'")
}

func (s *site) wantSamePods(before string) {
	s.t.Helper()
	if now := s.podIDs(); now != before {
		s.t.Fatalf("the pods are %s, want the earlier ones, %s", now, before)
	}
}

func (s *site) workerOf(pod int) string {
	return s.mustRun(fmt.Sprintf("kubectl get pod modmirror-%d -o jsonpath={.spec.nodeName}", pod))
}

// wantBackup runs the backup job, which must succeed.
func (s *site) wantBackup() {
	s.t.Helper()
	s.mustRun(`kubectl create job next-backup --from=cronjob/modmirror-backup
		kubectl wait --for=condition=Complete job/next-backup --timeout=5m
		kubectl delete job next-backup`)
}

// drill runs the drill, and returns its log.
func (s *site) drill() string {
	s.t.Helper()
	return s.follow("A backup or drill fails", "create job", "modmirror-backup", "modmirror-drill")
}

const drillPassed = "the backup is good"

// wantWorking checks the result of a procedure: modules download, and the next backup works.
func (s *site) wantWorking() {
	s.t.Helper()
	s.wantDownload()
	s.wantBackup()
}
