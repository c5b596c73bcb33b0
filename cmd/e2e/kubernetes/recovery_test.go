//go:build kubernetes

package kubernetes

import (
	"fmt"
	"testing"
)

// Headings of the manual.
const (
	maintenance = "Run a command on a stopped node"
	recovery    = "Recover a quorum on Kubernetes"
	restoreNew  = "Restore into a new Helm release"
	restoreOver = "Restore over existing volumes"
)

// withStaleValues is an upgrade with the values of the first install.
const withStaleValues = "helm upgrade modmirror deploy/helm -f my-values.yaml"

// stopThree is the first step of a recovery.
func (s *site) stopThree() {
	s.t.Helper()
	s.follow(recovery, "maintenance.pods={")
	for pod := range 3 {
		s.waitPaused(pod)
	}
}

// resumeThree resets one node and replaces the volume of another, as in the manual's example.
func (s *site) resumeThree() {
	s.t.Helper()
	s.mustRun(confirming("reset", s.block(recovery, "cluster reset")))
	s.follow(recovery, "backup.directory")
	s.waitReady(1)
	s.waitReady(2)
	s.follow(recovery, "delete pvc")
	s.waitVoters(3)
}

// uninstall removes the release and its data, but not the backups.
func (s *site) uninstall() {
	s.t.Helper()
	s.mustRun("helm uninstall modmirror && kubectl delete pvc -l app.kubernetes.io/component=node")
}

// outdateBackup makes a backup. Then it revokes the token "leaked", and stores newer versions.
func (s *site) outdateBackup() {
	s.t.Helper()
	s.mustRun(in(0, "token add leaked --read "+s.privatePrefix()))
	s.wantWorking()
	s.mustRun(in(0, "token revoke leaked"))
	s.wantDownload()
}

func TestRecoveryFromLostQuorum(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.installThree()
	s.wantWorking()

	s.stopThree()
	s.mustRun(confirming("recover", s.block(recovery, "cluster recover")))
	s.resumeThree()
	s.wantFailure(withStaleValues+" --set replicas=3", "backup.directory=recovered")
	s.wantWorking()
}

func TestRestoreIntoNewRelease(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.installOne()
	s.outdateBackup()

	s.uninstall()
	s.wantContains(s.follow(restoreNew, "helm install"), "valid again: token leaked")
	s.waitVoters(1)

	s.wantFailure(withStaleValues, "Save backup.claim=backups and backup.directory=restored")
	s.write("my-values.yaml", "backup: {claim: backups, directory: restored}")
	s.mustRun(withStaleValues)
	s.wantWorking()
	s.wantContains(s.drill(), drillPassed)
}

func TestRestoreOverExistingVolumes(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.installThree()
	s.outdateBackup()

	s.stopThree()
	s.wantContains(s.drill(), "cannot compare the backup")
	s.wantContains(s.follow(restoreOver, "restoreTo"), "kept from the old data: token revoked: leaked")
	s.resumeThree()
	s.wantWorking()
	s.wantContains(s.drill(), drillPassed)
}

// restoreOnlyPod runs commands that restore into the volume of a single pod.
func (s *site) restoreOnlyPod(commands string) {
	s.t.Helper()
	s.follow(maintenance, "maintenance.pods={", "modmirror-1", "modmirror-0")
	s.waitPaused(0)
	s.wantContains(s.mustRun(commands), "replaced-")
	s.follow(recovery, "backup.directory", "modmirror-1 modmirror-2", "modmirror-0", `["modmirror-0"]`, "[]")
	s.waitVoters(1)
}

const bucketValues = `
bucket: {url: "s3://acme-modmirror/prod", endpoint: "https://%s", region: us-east-1, credentialsSecret: keys}
`

func TestRestoresFromBucket(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.installOne()

	s.write("values/bucket.yaml", fmt.Sprintf(bucketValues, s.host))
	s.mustRun("kubectl create secret generic keys " +
		"--from-literal=AWS_ACCESS_KEY_ID=test-access-key --from-literal=AWS_SECRET_ACCESS_KEY=test-secret-key")
	s.mustRun(upgrade + "-f values/bucket.yaml")
	s.waitVoters(1)
	s.wantWorking()
	s.mustRun(`kubectl create job drill --from=cronjob/modmirror-drill
		kubectl wait --for=condition=Complete job/drill --timeout=5m`)

	s.restoreOnlyPod(s.block(restoreOver, "s3://", "modmirror-1", "modmirror-0"))
	s.wantWorking()

	s.uninstall()
	s.follow(restoreNew, "helm install", "backup.claim=backups,", "", "backup.restore", "bucket.restore")
	s.waitVoters(1)
	s.wantWorking()
}

const encryptionValues = `
backup: {args: [--recipient=/secrets/backup-key.txt.pub], restoreArgs: [--identity=/secrets/backup-key.txt]}
drill: {identitySecret: key}
`

func TestDrillAndRestoresDecryptBackup(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.write("values/encryption.yaml", encryptionValues)
	s.mustRun(`ssh-keygen -t ed25519 -N '' -f backup-key.txt
		kubectl create secret generic key --from-file=identity=backup-key.txt
		kubectl delete secret modmirror-files
		kubectl create secret generic modmirror-files --from-file=git-token,backup-key.txt,backup-key.txt.pub`)
	s.installOne()
	s.outdateBackup()
	s.wantContains(s.drill(), drillPassed)

	s.restoreOnlyPod(s.block(restoreOver, "restoreTo", "modmirror-1", "modmirror-0",
		"kubectl exec", "kubectl exec -i", "--replace", "--replace --identity /dev/stdin < backup-key.txt"))
	s.wantWorking()

	s.uninstall()
	s.follow(restoreNew, "helm install")
	s.waitVoters(1)
	s.wantWorking()
}

func TestJobsRejectBackupOfEarlierInstall(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.installOne()
	s.wantWorking()

	s.uninstall()
	s.installOne()

	// DNS keeps the address of the earlier pod for up to 30 s.
	s.waitFor(`getent ahostsv4 modmirror-0.modmirror-peers.$NAMESPACE.svc |
		grep -wF "$(kubectl get pod modmirror-0 -o jsonpath={.status.podIP})"`)
	s.wantContains(s.drill(), "is the backup of cluster")
	s.wantContains(s.follow("A backup or drill fails", "create job"), "name another directory")
}
