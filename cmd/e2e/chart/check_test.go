package chart

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const checkPod = "modmirror-check-unless-skipupgradechecks"

func startsNode(pod *core.Pod) bool {
	return slices.Contains(pod.Spec.Containers[0].Args, "--test-start")
}

// wantRefusal checks that an error has the reason, and names the value that skips the checks.
func wantRefusal(t *testing.T, err error, reason string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want %q", reason)
	}

	_, message, _ := strings.Cut(err.Error(), "): ") // after the name of the template
	if !strings.Contains(message, reason) || !strings.Contains(message, "skipUpgradeChecks") {
		t.Errorf("error = %v, want %q and skipUpgradeChecks", err, reason)
	}
}

func TestCheckStartsNodeOnlyWithIdentityOfNewPods(t *testing.T) {
	const (
		bucket = "bucket: {url: 's3://acme/prod'}\n"
		keys   = "bucket: {url: 's3://acme/prod', credentialsSecret: own}\n"
		role   = "serviceAccount: {annotations: {role: one}}\n"
	)
	for name, c := range map[string]struct {
		before, after, account string
		want                   bool
	}{
		"no account":          {"", "", "", true},
		"a new identity":      {"", bucket + role, "", false},
		"an identity by name": {"", bucket, "", false},
		"a bucket with keys":  {"", keys, "", true},
		"from keys to a role": {keys, bucket + role, "modmirror", false},
		"another role":        {role, "serviceAccount: {annotations: {role: two}}\n", "modmirror", false},
		"the same role":       {role, bucket + role, "modmirror", true},
		"the operator's own":  {role, bucket + "serviceAccount: {name: own}\n", "own", true},
	} {
		t.Run(name, func(t *testing.T) {
			pod := get[core.Pod](t, render(t, c.after+"image: other", withSecrets(render(t, c.before, nil))), checkPod)
			if got := startsNode(pod); got != c.want {
				t.Errorf("the check starts a node: %t, want %t", got, c.want)
			}
			if got := pod.Spec.ServiceAccountName; got != c.account {
				t.Errorf("the check has the account %q, want %q", got, c.account)
			}
		})
	}
}

const objectsOfParent = `
secrets: {files: new, tls: new, clusterToken: new}
serviceAccount: {name: new}
priorityClassName: new
env:
  - {name: A, valueFrom: {secretKeyRef: {name: new, key: a}}}
  - {name: B, valueFrom: {configMapKeyRef: {name: new, key: b}}}
extraVolumes: [{name: ca, configMap: {name: new}}, {name: logs, persistentVolumeClaim: {claimName: new}}]
`

func TestCheckNeedsNoObjectThatParentAdds(t *testing.T) {
	for name, c := range map[string]struct{ before, after string }{
		"nodes": {"backup: {claim: old}\n", "backup: {claim: new}\nbucket: {url: 's3://acme', credentialsSecret: new}"},
		"edges": {edges, edges},
	} {
		t.Run(name, func(t *testing.T) {
			installed := render(t, c.before+"serviceAccount: {name: old}", nil)
			installed["ServiceAccount/old"] = &core.ServiceAccount{}
			pod := get[core.Pod](t, renderBelowParent(t, objectsOfParent+c.after, installed), checkPod)

			if startsNode(pod) {
				t.Error("the check starts a node, which needs the parent's files")
			}
			if s := pod.Spec; s.ServiceAccountName != "old" || s.PriorityClassName != "" {
				t.Errorf("account, class = %q, %q, want old and none", s.ServiceAccountName, s.PriorityClassName)
			}
			for _, v := range pod.Spec.Volumes {
				if v.EmptyDir == nil && v.Name != "config" {
					t.Errorf("the check needs the volume %s", v.Name)
				}
			}

			env := pod.Spec.Containers[0].Env
			a, b := env[len(env)-2].ValueFrom.SecretKeyRef, env[len(env)-1].ValueFrom.ConfigMapKeyRef
			if a.Optional == nil || b.Optional == nil {
				t.Errorf("the check needs %v and %v, want them optional", a, b)
			}
		})
	}
}

// A container does not start if an empty directory is mounted over a file of its image.
func TestCheckMountsNothingInPlaceOfParentsFile(t *testing.T) {
	const values = `
extraVolumes: [{name: ca, configMap: {name: ca}}]
extraVolumeMounts: [{name: ca, mountPath: /etc/ssl/certs/ca-certificates.crt, subPath: bundle}]
`
	pod := get[core.Pod](t, renderBelowParent(t, values, render(t, "", nil)), checkPod)

	var got []string
	for _, m := range pod.Spec.Containers[0].VolumeMounts {
		got = append(got, m.MountPath)
	}
	if want := []string{"/tmp", "/config", "/data"}; !slices.Equal(got, want) {
		t.Errorf("mounts = %q, want %q", got, want)
	}
}

func TestCheckOfLongestReleaseNameHasValidNodeID(t *testing.T) {
	name := "modmirror" + strings.Repeat("x", 36)
	installed, err := renderFiles(name, "", nil)
	check(t, err)
	upgrade, err := renderFiles(name, "image: other", decode(t, installed))
	check(t, err)

	pod := get[core.Pod](t, decode(t, upgrade), strings.Replace(checkPod, "modmirror", name, 1))
	if args, want := pod.Spec.Containers[0].Args, "--node-id="+name+"-0"; !slices.Contains(args, want) {
		t.Errorf("args = %q, want %s, because the pod's name is too long for a node", args, want)
	}
}

func TestShrinkNeedsNoVolumeThatParentAdds(t *testing.T) {
	o := renderBelowParent(t, objectsOfParent, render(t, "replicas: 3", nil))
	volumes := get[batch.Job](t, o, "modmirror-shrink").Spec.Template.Spec.Volumes
	if len(volumes) != 2 || volumes[1].Secret.SecretName != "modmirror-token" {
		t.Errorf("volumes = %v, want tmp and the token of the running pods", volumes)
	}
}

func TestNoCheckRunsBeforeParentAddsPullSecret(t *testing.T) {
	const values = "imagePullSecrets: [{name: own}]"
	installed := render(t, "", nil)
	if renderBelowParent(t, values, installed)["Pod/"+checkPod] != nil {
		t.Error("the upgrade has a check that cannot pull its image")
	}

	get[core.Pod](t, render(t, values, installed), checkPod)
	get[core.Pod](t, renderBelowParent(t, values, withSecrets(installed)), checkPod)
}

func TestCheckObeysLimitRange(t *testing.T) {
	cpu := core.ResourceList{"cpu": resource.MustParse("100m")}
	memory := core.ResourceList{"memory": resource.MustParse("2")}
	for want, limits := range map[string][]core.LimitRangeItem{
		"0 0":            {{DefaultRequest: cpu}},
		"500m 0":         {{Min: cpu}},
		"500m 536870912": {{Min: cpu}, {MaxLimitRequestRatio: memory}},
	} {
		installed := render(t, "", nil)
		installed["LimitRange/team"] = &core.LimitRange{Spec: core.LimitRangeSpec{Limits: limits}}

		r := get[core.Pod](t, render(t, "image: other", installed), checkPod).Spec.Containers[0].Resources.Requests
		if got := r.Cpu().String() + " " + r.Memory().String(); got != want {
			t.Errorf("with %v, the check requests %s, want %s", limits, got, want)
		}
	}
}

func TestCheckHasContainerOfNode(t *testing.T) {
	o := render(t, "image: other", render(t, "", nil))
	got := get[core.Pod](t, o, checkPod).Spec.Containers[0]
	want := get[apps.StatefulSet](t, o, "modmirror").Spec.Template.Spec.Containers[0]

	want.Args, want.Env, want.Resources.Requests = got.Args, got.Env, got.Resources.Requests
	if !reflect.DeepEqual(got, want) {
		t.Errorf("container = %v, want %v", got, want)
	}
}

func TestCheckHasControllerForDrains(t *testing.T) {
	installed := render(t, "", nil)
	get[core.Secret](t, installed, "modmirror-config").UID = "id"

	owner := meta.GetControllerOf(get[core.Pod](t, render(t, "image: other", installed), checkPod))
	if owner == nil || owner.UID != "id" {
		t.Errorf("controller = %v, want the installed Secret", owner)
	}
}

func TestExtraContainersStartBeforeEachNode(t *testing.T) {
	const values = "extraContainers: [{name: renew, image: renewer}]"
	objects := render(t, values, render(t, "", nil))

	for name, pod := range map[string]core.PodSpec{
		"node":  get[apps.StatefulSet](t, objects, "modmirror").Spec.Template.Spec,
		"check": get[core.Pod](t, objects, checkPod).Spec,
		"edge":  get[apps.Deployment](t, render(t, edges+values, nil), "modmirror").Spec.Template.Spec,
	} {
		first := pod.InitContainers[0]
		if first.Name != "renew" || first.RestartPolicy == nil || *first.RestartPolicy != core.ContainerRestartPolicyAlways {
			t.Errorf("the %s starts with %v, want the sidecar renew", name, first)
		}
	}
}
