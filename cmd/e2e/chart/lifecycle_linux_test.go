package chart

import (
	"context"
	"fmt"
	"math/rand/v2"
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

func (s *site) address(pod, port int) string {
	return fmt.Sprintf("%s.%d:%d", s.subnet, pod+1, 20000+port)
}

func (s *site) claim(pod int) string { return filepath.Join(s.dir, fmt.Sprint("data-", pod)) }

// volume returns the directory of a volume of a pod.
func (s *site) volume(spec core.PodSpec, name string, pod int) string {
	if name == get[apps.StatefulSet](s.t, s.installed, "modmirror").Spec.VolumeClaimTemplates[0].Name {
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

func (s *site) command(spec core.PodSpec, c core.Container, pod int) *exec.Cmd {
	const peers = "modmirror-peers.build.svc:3001"
	pairs := []string{"=:3000", "=" + s.address(pod, 3000), "=:3001", "=" + s.address(pod, 3001)}
	var all []string
	for i := range int(*get[apps.StatefulSet](s.t, s.installed, "modmirror").Spec.Replicas) {
		all = append(all, s.address(i, 3001))
		pairs = append(pairs, fmt.Sprintf("modmirror-%d.%s", i, peers), all[i])
	}
	pairs = append(pairs, "dns:"+peers, strings.Join(all, ","))
	env := []string{"TMPDIR=" + s.t.TempDir(), "MODMIRROR_DATA_DIR=" + s.claim(pod)}
	for _, m := range c.VolumeMounts {
		dir := s.volume(spec, m.Name, pod)
		check(s.t, os.MkdirAll(dir, 0o700))
		pairs = append(pairs, m.MountPath, dir)
	}
	fields := map[string]string{"metadata.name": fmt.Sprint("modmirror-", pod), "metadata.labels['topology.kubernetes.io/zone']": fmt.Sprint("zone-", pod%3)}
	args := strings.Join(c.Args, "\n")
	for _, e := range c.Env {
		value := fields[e.ValueFrom.FieldRef.FieldPath]
		env = append(env, e.Name+"="+value)
		args = strings.ReplaceAll(args, "$("+e.Name+")", value)
	}
	cmd := exec.CommandContext(s.t.Context(), s.binary, strings.Split(strings.NewReplacer(pairs...).Replace(args), "\n")...)
	cmd.Env, cmd.Stdout, cmd.Stderr = env, s.t.Output(), s.t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (s *site) runJob(job batch.JobSpec) {
	const noPod = 99
	check(s.t, s.command(job.Template.Spec, job.Template.Spec.Containers[0], noPod).Run())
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
	o := render(s.t, fmt.Sprintf("replicas: %d\nbackup: {claim: b, restore: %t}\nconfig: {offline: true, upstream: 'off', log-level: warn, scrub-limit: 20000000}", replicas, restore), s.installed)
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

// The steps of docs/kubernetes.md keep the cluster healthy and its catalog intact.
func TestLifecycle(t *testing.T) {
	binary, err := filepath.Abs("../../../bin/modmirror") // from make build
	check(t, err)
	s := &site{t: t, binary: binary, dir: t.TempDir(), subnet: fmt.Sprintf("127.%d.%d", 1+rand.N(250), rand.N(250))}
	has := func(text string) func(string) bool {
		return func(out string) bool { return strings.Contains(out, text) }
	}
	s.upgrade(3, false)
	s.waitFor(0, "token add survivor --read example.com", has(""))
	s.upgrade(5, false)
	s.waitFor(0, "cluster transfer modmirror-4", has(""))
	s.upgrade(1, false)
	s.upgrade(3, false)
	s.runJob(get[batch.CronJob](t, s.installed, "modmirror-backup").Spec.JobTemplate.Spec)

	s.scaleDown(0)
	s.installed = nil
	s.upgrade(1, true)
	s.upgrade(3, false)
	s.waitFor(2, "token list", has("survivor"))
}
