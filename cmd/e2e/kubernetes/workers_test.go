//go:build kubernetes

package kubernetes

import (
	"sync"
	"testing"
)

// powerOff stops a worker without warning. It returns when the test ends, or at the call of powerOn.
func (s *site) powerOff(worker string) (powerOn func()) {
	s.mustRun("cluster.sh power_off " + worker)
	powerOn = sync.OnceFunc(func() {
		s.mustRun("cluster.sh power_on " + worker)
		s.waitFor("kubectl wait --for=condition=Ready node/" + worker)
	})
	s.t.Cleanup(powerOn)
	return powerOn
}

func TestBuildsPassWhileWorkersAreDrainedOrLost(t *testing.T) {
	skipIfShort(t)
	s := newSite(t)
	s.write("values/drain.yaml", "drainDelaySeconds: 15")
	s.installThree()
	s.waitAddresses()
	s.wantWorking()

	t.Cleanup(func() { s.mustRun("kubectl uncordon w1 w2 w3") })
	s.wantBuildsDuring(func() {
		for _, worker := range workers {
			s.mustRun("kubectl drain --delete-emptydir-data " + worker + " && kubectl uncordon " + worker)
		}
		s.waitVoters(3)
		s.waitAddresses()
	})

	// A download that runs on the lost worker fails, so the builds begin right after the loss.
	s.makeLeader(1)
	powerOn := s.powerOff(s.workerOf(1))
	s.wantBuildsDuring(func() {
		s.waitPod(1, `conditions[?(@.type=="Ready")].status`, "False")
		s.wantBackup()
		powerOn()
		s.waitVoters(3)
	})
	s.wantWorking()
}

// waitAddresses waits until the DNS cache has the current addresses of all pods.
func (s *site) waitAddresses() {
	s.t.Helper()
	s.waitFor(`for ip in $(kubectl get pods -l app.kubernetes.io/component=node -o jsonpath={..status.podIP}); do
		getent ahostsv4 modmirror-pods.$NAMESPACE.svc | grep -wF $ip; done`)
}

func TestRecoveryAndRestoreWithTwoLostWorkers(t *testing.T) {
	skipIfShort(t)
	s := newSite(t)
	s.installThree()
	s.wantWorking()

	// The survivor is the last pod, because the scheduler would prefer the others for its worker.
	var powerOns []func()
	for pod := range 2 {
		worker := s.workerOf(pod)
		powerOns = append(powerOns, s.powerOff(worker))
		s.mustRun("kubectl delete node " + worker)
	}
	names := []string{"modmirror-1 modmirror-2", "modmirror-2", "modmirror-1", "modmirror-2",
		`["modmirror-0"]`, `["modmirror-0","modmirror-1"]`, "data-modmirror-0", "data-modmirror-{0,1}",
		"pod modmirror-0", "pod modmirror-{0,1}"}
	stopAll := func() {
		s.follow(recovery, "maintenance.pods={")
		s.waitPod(0, "phase", "Pending")
		s.waitPod(1, "phase", "Pending")
		s.waitPaused(2)
	}

	stopAll()
	s.mustRun(confirming("recover", s.block(recovery, "cluster recover", names...)))
	s.follow(recovery, "backup.directory", names...)
	s.waitReady(2)
	s.wantWorking()

	stopAll()
	s.follow(restoreOver, "restoreTo", append(names, "/backup/modmirror", "/backup/recovered")...)
	s.follow(recovery, "backup.directory", append(names, "recovered", "replaced")...)
	s.waitReady(2)
	s.wantWorking()

	// The old members return with their data, and must not form a second cluster.
	for pod, powerOn := range powerOns {
		powerOn()
		s.waitPaused(pod)
	}
	s.follow(recovery, "delete pvc", names...)
	s.waitVoters(3)
	s.wantWorking()
}
