package chart

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
)

// site runs the containers of a release as processes. A directory replaces each volume, and a loopback address each DNS name.
type site struct {
	t           *testing.T
	binary, dir string
	subnet      string
	installed   objects
	pods        []*exec.Cmd
}

func newSite(t *testing.T) *site {
	binary, err := filepath.Abs("../../../bin/modmirror") // from make build
	check(t, err)
	return &site{t: t, binary: binary, dir: t.TempDir(), subnet: fmt.Sprintf("127.%d.%d", 1+rand.N(250), rand.N(250))}
}

// noPod is the number of a pod that is not part of the StatefulSet.
const noPod = 99

// offline has the values that keep the nodes from the network.
const offline = "config: {offline: true, upstream: 'off', log-level: warn, scrub-limit: 20000000}\n"

func has(text string) func(string) bool {
	return func(out string) bool { return strings.Contains(out, text) }
}

func (s *site) address(pod, port int) string {
	return fmt.Sprintf("%s.%d:%d", s.subnet, pod+1, 20000+port)
}

func (s *site) claim(pod int) string {
	return filepath.Join(s.dir, fmt.Sprint("data-modmirror-", pod))
}

// volume returns the directory of a volume of a pod.
func (s *site) volume(spec core.PodSpec, name string, pod int) string {
	if pod != noPod && name == get[apps.StatefulSet](s.t, s.installed, "modmirror").Spec.VolumeClaimTemplates[0].Name {
		return s.claim(pod)
	}
	i := slices.IndexFunc(spec.Volumes, func(v core.Volume) bool { return v.Name == name })
	if i < 0 {
		s.t.Fatalf("volume %s is mounted but not declared", name)
	}
	v := spec.Volumes[i]
	if v.PersistentVolumeClaim != nil {
		return filepath.Join(s.dir, v.PersistentVolumeClaim.ClaimName)
	}
	dir := s.t.TempDir()
	if v.Secret != nil {
		for key, data := range get[core.Secret](s.t, s.installed, v.Secret.SecretName).Data {
			check(s.t, os.WriteFile(filepath.Join(dir, key), data, 0o600))
		}
	}
	return dir
}

// readyPod returns the endpoint of a Service: the first pod that passes its readiness probe, or noPod.
func (s *site) readyPod() int {
	client := http.Client{Timeout: 10 * time.Second}
	for pod := range s.pods {
		resp, err := client.Get("http://" + s.address(pod, 3000) + "/readyz")
		if err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK {
			return pod
		}
	}
	return noPod
}

// localNames maps the addresses and paths of a container to those of this machine.
func (s *site) localNames(spec core.PodSpec, c core.Container, pod int) *strings.Replacer {
	const peers = "modmirror-peers.build.svc:3001"
	pairs := []string{"=:3000", "=" + s.address(pod, 3000), "=:3001", "=" + s.address(pod, 3001)}
	var all []string
	for i := range int(*get[apps.StatefulSet](s.t, s.installed, "modmirror").Spec.Replicas) {
		all = append(all, s.address(i, 3001))
		pairs = append(pairs, fmt.Sprintf("modmirror-%d.%s", i, peers), all[i])
	}
	pairs = append(pairs, "dns:"+peers, strings.Join(all, ","))
	if pod == noPod && s.installed["Service/modmirror-ready"] != nil {
		pairs = append(pairs, "modmirror-ready.build.svc:3001", s.address(s.readyPod(), 3001))
	}

	configDir := ""
	for _, m := range c.VolumeMounts {
		dir := s.volume(spec, m.Name, pod)
		check(s.t, os.MkdirAll(dir, 0o700))
		pairs = append(pairs, m.MountPath, dir)
		if m.Name == "config" {
			configDir = dir
		}
	}
	local := strings.NewReplacer(append(pairs, "/data", s.claim(noPod))...) // a mount at /data comes first

	if configDir != "" {
		file := filepath.Join(configDir, "modmirror.yaml")
		text, err := os.ReadFile(file)
		check(s.t, err)
		check(s.t, os.WriteFile(file, []byte(local.Replace(string(text))), 0o600))
	}
	return local
}

// variables returns the environment of a container, including the data directory of the image.
func (s *site) variables(c core.Container, pod int) map[string]string {
	fields := map[string]string{
		"metadata.name": fmt.Sprint("modmirror-", pod),
		"metadata.labels['topology.kubernetes.io/zone']": fmt.Sprint("zone-", pod%3),
	}

	all := map[string]string{"MODMIRROR_DATA_DIR": "/data"}
	for _, from := range c.EnvFrom {
		maps.Copy(all, get[core.ConfigMap](s.t, s.installed, from.ConfigMapRef.Name).Data)
	}
	for _, e := range c.Env {
		all[e.Name] = e.Value
		if e.ValueFrom != nil {
			all[e.Name] = fields[e.ValueFrom.FieldRef.FieldPath]
		}
	}
	return all
}

func (s *site) command(spec core.PodSpec, c core.Container, pod int) *exec.Cmd {
	local := s.localNames(spec, c, pod)
	env := []string{"TMPDIR=" + s.t.TempDir(), "AWS_EC2_METADATA_DISABLED=true"}
	args := strings.Join(c.Args, "\n")
	for name, value := range s.variables(c, pod) {
		env = append(env, name+"="+local.Replace(value))
		args = strings.ReplaceAll(args, "$("+name+")", value)
	}

	cmd := exec.CommandContext(s.t.Context(), s.binary, strings.Split(local.Replace(args), "\n")...)
	cmd.Env, cmd.Stdout, cmd.Stderr = env, s.t.Output(), s.t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (s *site) runJob(job batch.JobSpec) {
	check(s.t, s.command(job.Template.Spec, job.Template.Spec.Containers[0], noPod).Run())
}

// wantRun runs cmd, and checks its exit code and output.
func (s *site) wantRun(cmd *exec.Cmd, code int, text string) {
	s.t.Helper()
	cmd.Stdout, cmd.Stderr = nil, nil
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) {
		s.t.Fatalf("%q: error = %v, want exit code %d and %q in:\n%s", cmd.Args, err, code, text, out)
	}
}

// wantCronJob runs the containers of the backup or the drill.
func (s *site) wantCronJob(task string, code int, text string) {
	s.t.Helper()
	spec := cronPod(s.t, s.installed, task).Spec
	for _, c := range spec.Containers {
		s.wantRun(s.command(spec, c, noPod), code, text)
	}
}

// stop uses SIGINT, which skips the drain delay.
func (s *site) stop(pod int) {
	check(s.t, s.pods[pod].Process.Signal(os.Interrupt))
	check(s.t, s.pods[pod].Wait())
}

// scaleDown stops the pods from n on, and deletes their claims.
func (s *site) scaleDown(n int) {
	for i := len(s.pods) - 1; i >= n; i-- {
		s.stop(i)
		check(s.t, os.RemoveAll(s.claim(i)))
		s.pods = s.pods[:i]
	}
}

func (s *site) start(spec core.PodSpec, pod int) *exec.Cmd {
	for _, c := range spec.InitContainers {
		check(s.t, s.command(spec, c, pod).Run())
	}
	cmd := s.command(spec, spec.Containers[0], pod)
	check(s.t, cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() }) // killed by the end of the test's context
	return cmd
}

// upgrade follows the order of Helm and the StatefulSet controller: hook, scaling, rolling restart.
func (s *site) upgrade(replicas int, restore bool) {
	s.t.Logf("upgrade to %d replicas", replicas)
	o := render(s.t, offline+fmt.Sprintf("replicas: %d\nbackup: {claim: b, restore: %t}", replicas, restore), s.installed)
	if job, ok := o["Job/modmirror-shrink"].(*batch.Job); ok && job.Annotations["helm.sh/hook"] == "pre-upgrade" {
		s.runJob(job.Spec)
	}
	s.installed = o
	spec := get[apps.StatefulSet](s.t, o, "modmirror").Spec.Template.Spec
	s.scaleDown(replicas)
	old := len(s.pods)
	for i := old; i < replicas; i++ {
		s.pods = append(s.pods, s.start(spec, i))
	}
	for i := replicas - 1; i >= 0; i-- {
		if i < old {
			s.stop(i)
			s.pods[i] = s.start(spec, i)
		}
		s.waitFor(i, "status --ready", func(string) bool { return true })
	}
	s.waitForVoters(replicas)
}

func (s *site) waitForVoters(replicas int) {
	s.t.Helper()
	s.waitFor(0, "cluster status --json", func(out string) bool {
		return strings.Count(out, `"voter": true`) == replicas && strings.Contains(out, `"zone-0"`)
	})
}

// client returns a command that runs in a pod.
func (s *site) client(ctx context.Context, pod int, args string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.binary, strings.Fields(args)...)
	cmd.Env = []string{"TMPDIR=" + s.dir, "MODMIRROR_DATA_DIR=" + s.claim(pod), "MODMIRROR_LISTEN=" + s.address(pod, 3000), "MODMIRROR_PEER_LISTEN=" + s.address(pod, 3001)}
	return cmd
}

// waitFor repeats a command in a pod until it succeeds with acceptable output.
func (s *site) waitFor(pod int, args string, ok func(out string) bool) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	for {
		out, err := s.client(s.t.Context(), pod, args).CombinedOutput()
		if err == nil && ok(string(out)) {
			return
		}
		select {
		case <-ctx.Done():
			s.t.Fatalf("pod %d: %s: %v\n%s", pod, args, err, out)
		case <-time.After(500 * time.Millisecond):
		}
	}
}
