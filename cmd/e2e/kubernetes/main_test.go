//go:build kubernetes

// Package kubernetes tests the chart and the image of a release on a real Kubernetes, with the
// commands of docs/kubernetes.md. Run "make kubernetes", or "make kubernetes-short" for a quick part.
//
// The test binary runs inside the cluster of cluster.sh. Each test has its own namespace. A test
// that stops or drains a worker is not parallel, and so has the cluster to itself.
package kubernetes

import (
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

var (
	clusterDir = os.Getenv("CLUSTER_DIR")
	workers    = []string{"w1", "w2", "w3"}

	currentRelease = releaseDir("current")
)

// releaseDir returns the directory in which pack.sh has put the image and the chart of a commit.
func releaseDir(commit string) string { return harness.Path("bin", "kubernetes", commit) }

func TestMain(m *testing.M) {
	if clusterDir == "" {
		log.Fatal("these tests need their own cluster; run make kubernetes")
	}
	if err := createVolumes(); err != nil {
		log.Fatal(err)
	}
	if err := manageImages("import", filepath.Join(currentRelease, "image.oci.tar")); err != nil {
		log.Fatal(err)
	}

	passed := m.Run() == 0
	isFiltered := flag.Lookup("test.run").Value.String()+flag.Lookup("test.skip").Value.String() != ""
	if passed && !isFiltered && !testing.Short() {
		if err := checkAllBlocksRan(); err != nil {
			log.Fatal(err)
		}
	}
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("takes minutes; make kubernetes runs it")
	}
}

// manageImages runs "ctr images" on each worker.
func manageImages(args ...string) error {
	for _, worker := range workers {
		socket := filepath.Join(clusterDir, worker, "containerd.sock")
		cmd := exec.Command("ctr", append([]string{"--address", socket, "--namespace", "k8s.io", "images"}, args...)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w\n%s", cmd, err, out)
		}
	}
	return nil
}

const storageClass = `
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
`

const localVolume = `---
apiVersion: v1
kind: PersistentVolume
metadata: {name: %s}
spec:
  storageClassName: local
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Ti}
  local: {path: %s}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}]}
`

// createVolumes gives each worker enough local volumes for all tests, because none is used twice.
func createVolumes() error {
	const perWorker = 42
	objects := storageClass
	for _, worker := range workers {
		for i := range perWorker {
			name := fmt.Sprint(worker, "-", i)
			dir := filepath.Join(clusterDir, "volumes", name)
			if err := os.MkdirAll(filepath.Join(dir, "lost+found"), 0o700); err != nil {
				return err
			}
			objects += fmt.Sprintf(localVolume, name, dir, worker)
		}
	}

	cmd := exec.Command("kubectl", "create", "--validate=false", "-f", "-")
	cmd.Stdin, cmd.Stderr = strings.NewReader(objects), os.Stderr
	return cmd.Run()
}
