package chart

import (
	"bufio"
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/crypto/ssh"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

// apply upgrades the release, and restarts no pod.
func (s *site) apply(values string) { s.installed = render(s.t, offline+values, s.installed) }

func (s *site) nodeSpec() core.PodSpec {
	return get[apps.StatefulSet](s.t, s.installed, "modmirror").Spec.Template.Spec
}

// pause deletes a pod that is in maintenance.pods, and waits for the init container of its successor.
func (s *site) pause(pod int) {
	s.t.Helper()
	s.stop(pod)

	cmd := s.command(s.nodeSpec(), s.nodeSpec().InitContainers[0], pod)
	cmd.Stdout = nil
	out, err := cmd.StdoutPipe()
	check(s.t, err)
	check(s.t, cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() }) // killed by the end of the test's context
	s.pods[pod] = cmd

	if line, err := bufio.NewReader(out).ReadString('\n'); !strings.Contains(line, "is in maintenance") {
		s.t.Fatalf("the init container of pod %d printed %q (%v), want it to pause", pod, line, err)
	}
}

// resume deletes paused pods that are no longer in maintenance.pods.
func (s *site) resume(pods ...int) {
	s.t.Helper()
	for _, pod := range pods {
		check(s.t, s.pods[pod].Process.Signal(syscall.SIGTERM))
		if s.pods[pod].Wait() == nil {
			s.t.Fatalf("the init container of pod %d succeeded, want it to keep the node stopped", pod)
		}
		s.pods[pod] = s.start(s.nodeSpec(), pod)
	}
}

// wantExec runs a command as "kubectl exec -c maintenance" does.
func (s *site) wantExec(pod int, args, text string) {
	s.t.Helper()
	c := s.nodeSpec().InitContainers[0]
	c.Args = strings.Fields(args)
	s.wantRun(s.command(s.nodeSpec(), c, pod), 0, text)
}

// restoreCommand returns a restore that runs in the extra pod of maintenance.restoreTo.
func (s *site) restoreCommand(pod int, flags ...string) *exec.Cmd {
	spec := get[core.Pod](s.t, s.installed, fmt.Sprintf("modmirror-%d-restore", pod)).Spec
	c := spec.Containers[0]
	c.Args = append([]string{"restore", "/backup/modmirror", "--replace"}, flags...)
	return s.command(spec, c, noPod)
}

const (
	threeNodes  = "replicas: 3\nbackup: {claim: b}\n"
	allPods     = "pods: [modmirror-0, modmirror-1, modmirror-2]"
	drillPassed = "the backup is good"
)

func newCluster(t *testing.T) *site {
	s := newSite(t)
	s.upgrade(3, false)
	s.waitFor(0, "token add survivor --read example.com", has(""))
	s.waitFor(1, "token list", has("survivor"))
	return s
}

func TestJobsRunWhileFirstPodIsRepaired(t *testing.T) {
	t.Parallel()
	s := newCluster(t)

	s.apply(threeNodes + "maintenance: {pods: [modmirror-0]}")
	s.pause(0)
	s.wantRun(s.command(s.nodeSpec(), s.nodeSpec().InitContainers[0], 1), 0, "") // another pod can restart
	s.wantCronJob("backup", 0, "")
	s.wantCronJob("drill", 0, drillPassed)

	s.wantExec(0, "fsck", "")
	s.wantExec(0, "cluster reset --keep-blobs --yes", "done")
	s.waitFor(1, "cluster remove modmirror-0 --yes", has(""))
	s.apply(threeNodes)
	s.resume(0)
	s.waitForVoters(3)
}

func TestRecoveryFromLostQuorum(t *testing.T) {
	t.Parallel()
	s := newCluster(t)
	s.wantCronJob("backup", 0, "")

	s.apply(threeNodes + "maintenance: {" + allPods + "}")
	for pod := range 3 {
		s.pause(pod)
	}
	check(t, os.RemoveAll(s.claim(0)))
	s.wantCronJob("drill", 1, "cannot compare the backup")

	s.wantExec(1, "cluster recover --show", "last entry")
	s.wantExec(1, "cluster recover --reason=fire --yes", "only voter")
	s.wantExec(2, "cluster reset --keep-blobs --yes", "done")
	s.apply(threeNodes)
	s.resume(0, 2, 1) // the new nodes must wait for the survivor
	s.waitForVoters(3)
	s.waitFor(0, "token list", has("survivor"))

	s.wantCronJob("drill", 1, "new directory")
	s.apply("replicas: 3\nbackup: {claim: b, directory: recovered}")
	s.wantCronJob("backup", 0, "")
	s.wantCronJob("drill", 0, drillPassed)
}

func TestRestoreOverExistingVolumes(t *testing.T) {
	t.Parallel()
	s := newCluster(t)
	s.wantCronJob("backup", 0, "")

	s.apply(threeNodes + "maintenance: {restoreTo: modmirror-1, " + allPods + "}")
	for pod := range 3 {
		s.pause(pod)
	}
	s.wantRun(s.restoreCommand(1), 0, "replaced-")
	s.wantExec(0, "cluster reset --keep-blobs --yes", "done")
	s.wantExec(2, "cluster reset --keep-blobs --yes", "done")

	s.apply(threeNodes)
	s.resume(0, 1, 2)
	s.waitForVoters(3)
	s.waitFor(0, "token list", has("survivor"))
}

func TestDrillRejectsBackupOfEarlierInstall(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.upgrade(1, false)
	s.wantCronJob("backup", 0, "")

	s.scaleDown(0)
	s.upgrade(1, false)
	s.wantCronJob("drill", 1, "is the backup of cluster")
}

func TestDrillAndRestoreDecryptBackup(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.upgrade(1, false)

	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	identity, err := ssh.MarshalPrivateKey(private, "")
	check(t, err)
	public, err := ssh.NewPublicKey(private.Public())
	check(t, err)

	s.apply("backup: {claim: b, args: [--recipient=/secrets/keys]}\nsecrets: {files: files}\ndrill: {identitySecret: key}")
	s.installed["Secret/files"] = &core.Secret{Data: map[string][]byte{"keys": ssh.MarshalAuthorizedKey(public)}}
	s.installed["Secret/key"] = &core.Secret{Data: map[string][]byte{"identity": pem.EncodeToMemory(identity)}}
	s.wantCronJob("backup", 0, "")
	s.wantCronJob("drill", 0, drillPassed)

	s.apply("backup: {claim: b}\nmaintenance: {pods: [modmirror-0], restoreTo: modmirror-0}")
	s.pause(0)
	restore := s.restoreCommand(0, "--identity", "/dev/stdin")
	restore.Stdin = bytes.NewReader(pem.EncodeToMemory(identity))
	s.wantRun(restore, 0, "replaced-")
}

func TestDrillUsesBucketSettingsOfNodes(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.upgrade(1, false)

	var authorization atomic.Value
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		authorization.Store(r.Header.Get("Authorization"))
		http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
	}))
	defer bucket.Close()

	s.apply(fmt.Sprintf("bucket: {url: 's3://acme/prod', endpoint: %q, credentialsSecret: keys}", bucket.URL))
	s.installed["Secret/keys"] = &core.Secret{Data: map[string][]byte{
		"AWS_ACCESS_KEY_ID":     []byte("drill-key"),
		"AWS_SECRET_ACCESS_KEY": []byte("drill-secret"),
	}}
	s.wantCronJob("drill", 1, "s3://acme/prod")

	if got := fmt.Sprint(authorization.Load()); !strings.Contains(got, "drill-key") {
		t.Errorf("Authorization = %q, want the key of bucket.credentialsSecret", got)
	}
	if got, want := cronPod(t, s.installed, "drill").Spec.ServiceAccountName, s.nodeSpec().ServiceAccountName; got != want {
		t.Errorf("the drill has the service account %q, want %q", got, want)
	}
}
