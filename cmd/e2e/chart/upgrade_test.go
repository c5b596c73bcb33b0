package chart

import (
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

// withSecrets adds the Secrets that allFeatures names.
func withSecrets(o objects) objects {
	for _, name := range []string{"own", "certificate", "123"} {
		o["Secret/"+name] = &core.Secret{}
	}
	return o
}

func TestOnlyUpgradeThatReplacesPodsIsChecked(t *testing.T) {
	const paused = "maintenance: {pods: [modmirror-0]}\n"
	for name, c := range map[string]struct {
		values           string
		isOldChart, want bool
	}{
		"no change":                       {},
		"a setting":                       {values: "config: {max-size: 1GB}", want: true},
		"the image":                       {values: "image: other", want: true},
		"skipped":                         {values: "image: other\nskipUpgradeChecks: true"},
		"maintenance":                     {values: paused + "backup: {claim: b}"},
		"the image during maintenance":    {values: paused + "image: other", want: true},
		"from an older chart":             {isOldChart: true, want: true},
		"maintenance from an older chart": {values: paused, isOldChart: true},
	} {
		t.Run(name, func(t *testing.T) {
			installed := render(t, "", nil)
			if c.isOldChart {
				delete(get[apps.StatefulSet](t, installed, "modmirror").Annotations, "modmirror/pod")
			}
			if got := render(t, c.values, installed)["Pod/"+checkPod] != nil; got != c.want {
				t.Errorf("the upgrade has the hook: %t, want %t", got, c.want)
			}
		})
	}
}

func TestCheckRequestsOnlyAdditionalResources(t *testing.T) {
	for requests, want := range map[string]string{
		"{}":                         "0 0",
		"{cpu: 0.1, memory: 100M}":   "0 0",
		"{cpu: 2, memory: '0.75Gi'}": "1500m 268435456",
	} {
		installed := render(t, "", nil)
		get[apps.StatefulSet](t, installed, "modmirror").Status.ReadyReplicas = 1
		o := render(t, "image: other\nresources: {requests: "+requests+"}", installed)

		pod := get[core.Pod](t, o, checkPod).Spec
		if pod.Affinity != nil {
			t.Errorf("with the requests %s, the check has %v, want any worker, as for a new pod", requests, pod.Affinity)
		}
		r := pod.Containers[0].Resources.Requests
		if got := r.Cpu().String() + " " + r.Memory().String(); got != want {
			t.Errorf("with the requests %s, the check requests %s, want %s", requests, got, want)
		}
	}
}

func TestCheckMountsNoClaimOfRunningPod(t *testing.T) {
	const values = "extraVolumes: [{name: logs, persistentVolumeClaim: {claimName: logs}}]"
	installed := render(t, "", nil)
	_, err := renderFiles("modmirror", values, installed)
	wantRefusal(t, err, "the PVC logs")

	installed["PersistentVolumeClaim/logs"] = &core.PersistentVolumeClaim{}
	pod := get[core.Pod](t, render(t, values, installed), checkPod)
	isClaim := func(v core.Volume) bool { return v.PersistentVolumeClaim != nil }
	if startsNode(pod) || slices.ContainsFunc(pod.Spec.Volumes, isClaim) {
		t.Errorf("the check is %v, want neither a node nor the claim", pod.Spec)
	}
}

func TestNewBackupClaimMustExist(t *testing.T) {
	const values = "backup: {claim: other}"
	installed := render(t, "backup: {claim: b}", nil)
	if _, err := renderFiles("modmirror", values, installed); err == nil || !strings.Contains(err.Error(), "the PVC other") {
		t.Errorf("error = %v, want a refusal of the missing PVC", err)
	}

	installed["PersistentVolumeClaim/other"] = &core.PersistentVolumeClaim{}
	render(t, values, installed)
}

func TestOwnSecretNeedsTokenOfRunningPods(t *testing.T) {
	const values = "replicas: 3\nsecrets: {clusterToken: own}"
	installed := render(t, "replicas: 3", nil)
	installed["Secret/own"] = installed["Secret/modmirror-token"]
	render(t, values, installed)

	installed["Secret/own"] = render(t, "", nil)["Secret/modmirror-token"]
	if _, err := renderFiles("modmirror", values, installed); err == nil || !strings.Contains(err.Error(), "another cluster token") {
		t.Errorf("error = %v, want a refusal of another token", err)
	}
}

func TestLastUpgradeOfSequence(t *testing.T) {
	const (
		usual     = "backup: {claim: b}\n"
		restoring = "backup: {claim: b, restore: true}\n"
		restored  = "backup: {claim: b, directory: restored}\n"
		shared    = "spread: {requireNodes: false}\n"
	)
	for name, c := range map[string]struct {
		values  []string
		refusal string
	}{
		"backups to the restored directory": {[]string{restoring, usual}, "Set a new backup.directory"},
		"an outdated directory":             {[]string{usual, restored, restored, usual}, "backup.directory=restored"},
		"a forgotten claim":                 {[]string{restoring, restored, ""}, "Save backup.claim=b"},
		"a corrected restore":               {[]string{restoring, restoring + "image: other"}, ""},
		"a deliberate return":               {[]string{usual, restored, usual + "skipUpgradeChecks: true", usual}, ""},
		"backups off and on":                {[]string{usual, "", usual}, ""},
		"a size in other units":             {[]string{"storage: {size: 1.5Ti}", "storage: {size: 1536Gi}"}, ""},
		"another storage class":             {[]string{"", "storage: {className: fast}"}, "#grow-the-volumes"},
		"sharing workers while growing":     {[]string{"replicas: 3", shared + "replicas: 5"}, "First upgrade with only"},
		"sharing workers first":             {[]string{"replicas: 3", shared + "replicas: 3", shared + "replicas: 5"}, ""},
		"growing from one pod":              {[]string{"", shared + "replicas: 3"}, ""},
		"a forgotten cluster token":         {[]string{"secrets: {clusterToken: own}", ""}, "the Secret modmirror-token"},
		"edges in place of nodes":           {[]string{"", edges}, "would stop it"},
		"a new identity, but no Secret":     {[]string{"", "bucket: {url: 's3://a'}\nsecrets: {tls: b}"}, "the Secret b"},
		"no resources":                      {[]string{"", "resources: null", "resources: {requests: null}"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var installed objects
			last := len(c.values) - 1
			for _, values := range c.values[:last] {
				installed = render(t, values, installed)
			}

			_, err := renderFiles("modmirror", c.values[last], installed)
			if c.refusal == "" {
				check(t, err)
			} else {
				wantRefusal(t, err, c.refusal)
			}
		})
	}
}
