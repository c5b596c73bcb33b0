//go:build kubernetes

package kubernetes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// patience bounds each command and each wait. It allows for a rolling update on a busy machine.
const patience = 10 * time.Minute

// site is a namespace with Pod Security "restricted", and the working directory of its operator.
type site struct {
	*sources
	t         *testing.T
	namespace string
	dir       string
	proxy     string // the GOPROXY of clients
	token     string // lets clients read private modules
}

var siteCount atomic.Int32

// commonValues suit nodes and edges. They name the test's checksum database and its CA.
const commonValues = `
imagePullPolicy: Never
resources: {requests: {cpu: 10m, memory: 64Mi}}
secrets: {tls: modmirror-tls}
config: {sumdb: %q}
extraVolumes: [{name: ca, configMap: {name: ca}}]
extraVolumeMounts: [{name: ca, mountPath: /ca}]
env:
  - {name: SSL_CERT_FILE, value: /ca/ca.pem}
  - {name: GIT_SSL_CAINFO, value: /ca/ca.pem}
  - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
`

// backupVolume is reachable from all workers, as a network file system is.
const backupVolume = `
apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s}
spec: {storageClassName: %[1]s, accessModes: [ReadWriteMany], capacity: {storage: 1Gi}, hostPath: {path: %[2]s}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {storageClassName: %[1]s, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
`

// nodeValues has schedules that never come, because the tests start the jobs themselves.
const nodeValues = `
config: {upstream: %q}
backup: {claim: backups, schedule: "0 0 30 2 *"}
drill: {schedule: "0 0 30 2 *"}
`

// newNamespace returns a site with the chart, the certificate and the common values.
func newNamespace(t *testing.T, from *sources) *site {
	s := &site{sources: from, t: t, namespace: fmt.Sprint("site-", siteCount.Add(1))}
	s.dir = filepath.Join(clusterDir, s.namespace)
	must(t, os.MkdirAll(filepath.Join(s.dir, "values"), 0o755))
	t.Cleanup(s.remove)

	s.write("values/common.yaml", fmt.Sprintf(commonValues, s.db.Key()+" "+s.url()+"/sumdb/"+s.db.Name()))
	s.write("my-values.yaml", "{}")
	s.ca.Server(s.namespace, "modmirror."+s.namespace+".svc", "modmirror-pods."+s.namespace+".svc")
	s.useChart(currentRelease)
	s.mustRun(`cp "$CLUSTER_DIR/kubeconfig" .
		kubectl config set-context --current --namespace $NAMESPACE
		kubectl create namespace $NAMESPACE
		kubectl label namespace $NAMESPACE pod-security.kubernetes.io/enforce=restricted
		kubectl create configmap ca --from-file "$CA/ca.pem"
		kubectl create secret tls modmirror-tls --cert "$CA/$NAMESPACE.pem" --key "$CA/$NAMESPACE.key"`)
	return s
}

// newSite prepares the install of a mirror with private modules and backups.
func newSite(t *testing.T) *site {
	s := newNamespace(t, newSources(t))
	s.write("values/node.yaml", fmt.Sprintf(nodeValues, s.url()))
	s.write("backups.yaml", fmt.Sprintf(backupVolume, s.namespace, filepath.Join(s.dir, "backups")))
	s.mustRun("mkdir -m 777 backups && kubectl create -f backups.yaml")

	s.write("git-token", gitToken)
	s.follow("Private modules", "create secret")
	s.write("values/private.yaml", s.block("Private modules", "private:", "github.com/acme", s.privatePrefix()))
	return s
}

// remove deletes the namespace. After a failure, it first logs the state of the pods.
func (s *site) remove() {
	if s.t.Failed() {
		out, _ := s.run(`set +e; kubectl get pods,pvc -o wide; kubectl events | tail -n 25
			for pod in $(kubectl get pods -o name); do kubectl logs $pod --all-containers --prefix --tail 20; done`)
		s.t.Log(out)
	}
	s.mustRun("kubectl delete namespace $NAMESPACE --wait=false")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *site) write(name, text string) {
	s.t.Helper()
	must(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

// useChart unpacks the chart archive of a release where the manual expects the chart.
func (s *site) useChart(release string) {
	s.t.Helper()
	s.mustRun(fmt.Sprintf("rm -rf deploy && mkdir -p deploy/helm && tar -C deploy/helm --strip-components 1 -xf %q",
		filepath.Join(release, "chart.tgz")))
}

// prelude adds the site's values to each Helm command that starts from the chart's defaults. The
// image is on the workers already, so docker and kind have nothing to do.
const prelude = `
helm() {
	case $* in
	*--reuse-values*) ;;
	install* | upgrade* | template*) set -- "$1" $(printf -- '-f %s ' values/*) "${@:2}" ;;
	esac
	command helm "$@"
}
docker() { :; }
kind() { :; }
`

// run runs a script in the operator's shell, up to the first command that fails.
func (s *site) run(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience) // cleanups use it too
	defer cancel()

	cmd := exec.CommandContext(ctx, "bash", "-ec", prelude+script)
	cmd.Dir, cmd.WaitDelay = s.dir, time.Minute
	cmd.Env = []string{
		"PATH=" + harness.Path("bin") + ":" + harness.Path("cmd/e2e/kubernetes") + ":" + os.Getenv("PATH"),
		"HOME=" + s.dir,
		"KUBECONFIG=" + filepath.Join(s.dir, "kubeconfig"),
		"CLUSTER_DIR=" + clusterDir,
		"NAMESPACE=" + s.namespace,
		"CA=" + s.ca.Dir,
		"GOGC=400", // kubectl and Helm need less CPU time
		harness.NoTelemetry, harness.NoMetadata,
	}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *site) mustRun(script string) string {
	s.t.Helper()
	s.t.Logf("%s $ %s", time.Now().Format(time.TimeOnly), strings.TrimSpace(script))
	out, err := s.run(script)
	if err != nil {
		s.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

func (s *site) wantFailure(script, text string) {
	s.t.Helper()
	if out, err := s.run(script); err == nil || !strings.Contains(out, text) {
		s.t.Fatalf("%s: error = %v, want a failure with %q:\n%s", script, err, text, out)
	}
}

func (s *site) wantContains(out, text string) {
	s.t.Helper()
	if !strings.Contains(out, text) {
		s.t.Fatalf("want %q in:\n%s", text, out)
	}
}

// waitFor repeats a script until it succeeds. It polls slowly, because kubectl is costly to start.
func (s *site) waitFor(script string) {
	s.t.Helper()
	s.t.Logf("%s waiting for: %s", time.Now().Format(time.TimeOnly), script)
	deadline := time.Now().Add(patience)
	for tick := time.Tick(3 * time.Second); ; <-tick {
		out, err := s.run(script)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("no success in %v: %v\n%s", patience, err, out)
		}
	}
}
